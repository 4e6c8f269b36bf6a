"""Reserves loopback ports until the process exits, so that parallel tests never get the same one."""

from functools import partial
from pathlib import Path

from quorate.testing import ports

# An embedded member with another temporary directory does not see the reservations. The ports above the kernel's
# ephemeral range, which it never picks, are therefore preferred if the system has them.
RANGES = [ports.PORTS]
_EPHEMERAL = Path("/proc/sys/net/ipv4/ip_local_port_range")
if _EPHEMERAL.exists() and int(_EPHEMERAL.read_text().split()[1]) < 61_000:
    RANGES.insert(0, range(61_000, 65_536))

free_port = partial(ports.free_port, ranges=RANGES)
