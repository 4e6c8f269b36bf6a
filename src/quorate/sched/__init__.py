"""How clients share a member's one thread and its memory.

`limits` has every limit with its reason, `scheduler` divides time, and `budget` divides memory. The third fairness
mechanism is the transport's flow control, in `wire.flow`.
"""
