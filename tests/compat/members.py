"""Helpers that start single-member clusters quickly and copy their data directories."""

import subprocess
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from pathlib import Path

from tests.support.oracle import REFERENCE, Member
from tests.support.waiting import until


class SingleMember(Member):
    """The only voter of its cluster, with a short election timeout.

    Upstream waits for up to one election timeout at every start. A single voter cannot lose an election, so a short
    timeout is safe on a busy machine. It lowers the minimum lease TTL from 2 s to 1 s.
    """

    def start(self, wait: bool = True) -> Member:
        new = not Path(self.data_dir).exists()
        # Use a longer election timeout for a new member. If upstream etcd wins its first election before its first
        # backend commit (after 100 ms), it takes another 4 s to set its storage version.
        heartbeat_ms = 100 if new else 20
        self.env |= {"ETCD_HEARTBEAT_INTERVAL": str(heartbeat_ms), "ETCD_ELECTION_TIMEOUT": str(5 * heartbeat_ms)}
        super().start(wait)
        if wait and new and self.kind in ("quorate", "upstream", REFERENCE):
            wait_for_storage_version(self)
        return self


def wait_for_storage_version(member: Member) -> None:
    """Wait until a new member has set its storage version, which appears in its status and its snapshots."""
    until(lambda: f'"storage":"{REFERENCE}.0"'.encode() in member.get("/version"), why="no storage version")


@contextmanager
def running_single(kind: str, data_dir: str | None = None, flags: list[str] | None = None) -> Iterator[Member]:
    """Run a `SingleMember` for the length of a with block."""
    with closing(SingleMember(kind, data_dir, flags)) as member:
        yield member.start()


def restart_with_open_streams(member: Member) -> None:
    """Restart a member to which clients still have open streams.

    The member is killed 0.5 s after SIGTERM, because upstream would wait more than 5 s for the streams to end.
    """
    with suppress(subprocess.TimeoutExpired):
        member.stop(timeout=0.5)
    member.start()


def copy_sparse(source: str | Path, target: str | Path) -> Path:
    """Copy a directory without writing the zeros of its preallocated 64 MB WAL files. Returns the target."""
    Path(target).parent.mkdir(parents=True, exist_ok=True)
    subprocess.run(["cp", "-aT", "--sparse=always", source, target], check=True)
    return Path(target)
