"""The types of an archive's two kinds of times (see `clock`), so that mypy rejects a mix of them.

At run time both are `int`. Unlike with `NewType`, a comparison is checked too, and adding a duration keeps the type.
"""

from typing import TYPE_CHECKING, Final, Self, overload

if TYPE_CHECKING:

    class _Time(int):
        def __add__(self, duration_us: int) -> Self: ...
        @overload
        def __sub__(self, other: Self) -> int: ...  # type: ignore[overload-overlap]
        @overload
        def __sub__(self, other: int) -> Self: ...
        def __sub__(self, other: int) -> int: ...
        def __lt__(self, other: Self) -> bool: ...  # type: ignore[override]
        def __le__(self, other: Self) -> bool: ...  # type: ignore[override]
        def __gt__(self, other: Self) -> bool: ...  # type: ignore[override]
        def __ge__(self, other: Self) -> bool: ...  # type: ignore[override]

    class WallUs(_Time):
        """Microseconds since 1970 by some machine's wall clock."""

    class SteadyUs(_Time):
        """Microseconds of an archive's steady time."""

else:
    WallUs = SteadyUs = int

NO_WALL: Final = WallUs(0)
NO_STEADY: Final = SteadyUs(0)
