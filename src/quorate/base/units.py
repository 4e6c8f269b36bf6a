"""Time units, and sizes in etcd's human-readable format. Durations are integer nanoseconds throughout the code."""

lazy from typing import Final

MICROSECOND: Final = 1_000
MILLISECOND: Final = 1_000_000
SECOND: Final = 1_000_000_000
MINUTE: Final = 60 * SECOND
HOUR: Final = 60 * MINUTE


def db_sizes(size: int, in_use: int) -> dict[str, object]:
    """Return the sizes of a database as etcd logs them."""
    return {
        "current-db-size-bytes": size,
        "current-db-size": human_bytes(size),
        "current-db-size-in-use-bytes": in_use,
        "current-db-size-in-use": human_bytes(in_use),
    }


def human_bytes(size: int) -> str:
    """Return a size as etcd logs and prints it: "999 B", "1.0 kB", "83 MB" (dustin/go-humanize: Bytes)."""
    if size < 10:
        return f"{size} B"
    scaled = float(size)
    power = 0
    while scaled >= 1000 and power < 6:
        scaled /= 1000
        power += 1
    rounded = int(scaled * 10 + 0.5) / 10
    unit = ("B", "kB", "MB", "GB", "TB", "PB", "EB")[power]
    return f"{rounded:.1f} {unit}" if rounded < 10 else f"{rounded:.0f} {unit}"
