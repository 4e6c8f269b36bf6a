"""How clients share a member's single thread and its memory.

Reading order: `limits` (values and their reasons), `limit_table` (the limits that etcd lacks), `limit_actions` (counts
what they do), `scheduler` (divides time), `pacing` (slows background work), `budget` (divides memory), `memory_limit`
(sizes in a container), `thresholds` (sizes of steps and caches), `supervisor` (confines bugs). The third fairness
mechanism is the transport's flow control, in `wire.flow`.
"""
