"""The rule by which a member divides the memory limit of its cgroup, or the memory of a small machine.

Each part is guaranteed a fraction, but never more than it has without a limit. The fractions are small, because all
parts may be full at once. Usually they are not, so a burst, a large response or a lagging follower may use what the
others leave free of one pool (`budget.Pool`). What remains is for the program, the key index, connections and the page
cache.
"""

from quorate._typing import Final
from quorate.sched.limits import MIB

# The denominators of the fractions.
POOL: Final = 3  # leaves space for the key index, and for the guarantees of others while the pool is full
CLIENTS: Final = 4  # all memory budgets together
RAFT_LOG: Final = 32  # entries between two snapshots; the log holds a few times as much while a member lags
BUFFER: Final = 64  # each of: the value cache, the database batch, and the entries on their way to one follower
FREE_HEAP: Final = 16  # that the C library keeps for a moment, instead of returning it to the kernel
CACHED_FILE: Final = 4  # a database up to this size is expected to stay in the page cache

SMALLEST_BYTES: Final = 128 * MIB  # a lower limit counts as this, so that each buffer holds one large request
AGENT_BYTES: Final = 128 * MIB  # set aside for the backup agent and its test restore
# A machine that reports less is small. One with 4 GiB installed is not, although it reports a few hundred MiB less.
SMALL_MACHINE_BYTES: Final = 3584 * MIB


def share(memory_bytes: int, denominator: int, default: int) -> int:
    """Return a part's size in a member that has `memory_bytes`. If that is 0, there is no limit."""
    return min(default, memory_bytes // denominator) if memory_bytes else default
