"""Watches. Start with `hub`, which has the state machine of a `watcher`.

`group` and `range_tree` find the watchers of a key. `catch_up` reads the history for watchers that lag.
"""
