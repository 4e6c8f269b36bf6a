"""How clients share a member's single thread and its memory.

Reading order: `limits` (the limits and their reasons), `scheduler` (divides time), `budget` (divides memory),
`memory_limit` (sizes in a container), `thresholds` (sizes of steps and caches), `supervisor` (confines bugs). The third
fairness mechanism is the transport's flow control, in `wire.flow`.
"""
