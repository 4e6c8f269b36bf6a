"""The checks of a run.

`kv`, `watch`, `lease` and `end` examine the history of a finished run. `slow_disks` tests a healthy cluster's liveness.
`admission` does both for writes that wait.
"""
