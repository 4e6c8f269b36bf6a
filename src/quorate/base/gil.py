"""Lets long loops of compiled code share the GIL. This module must not be compiled."""


def let_threads_run() -> None:
    """Hand the GIL to a thread that waits for it, such as the one that answers probes while a member loads its data.

    The interpreter does that whenever it enters a function. Compiled code never does.
    """
