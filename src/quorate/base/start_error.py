"""The error that stops a member from starting. It is not in `errors`, because interpreted code subclasses it."""


class StartError(Exception):
    """The member cannot start with these settings; its data is intact. The text is etcd's where etcd has one."""

    headline = "discovery failed"
    """The message of the fatal log line."""
