"""How long operations report their progress."""

from collections.abc import Callable

Progress = Callable[[str, int, int], None]
"""Called with the name of a stage, the bytes that are done, and the stage's total."""


def no_progress(_stage: str, _done: int, _total: int) -> None:
    """Show nothing."""
