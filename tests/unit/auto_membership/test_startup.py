"""On a full disk, a start waits only for those changes of member/auto-membership that Raft's safety depends on."""

import errno
from collections.abc import Callable
from types import SimpleNamespace

import pytest

from quorate.auto_membership.startup import Startup
from quorate.auto_membership.state import State, load_state, save_state
from quorate.interfaces import NullLog
from quorate.server.boot.bootstrap import BootstrapOptions
from quorate.server.shared.config import ServerConfig
from quorate.sim.disk import SimDisk


class FullDiskStart:
    """The start of a member with data. The test runs its `timers`."""

    def __init__(self, stored: State, force: bool = False) -> None:
        self.disk, config = SimDisk(), ServerConfig(name="a", data_dir="/d")
        self.disk.make_dirs(config.wal_dir)
        self.disk.write(f"{config.wal_dir}/0000000000000000-0000000000000000.wal", b"")
        save_state(self.disk, "/d", stored)
        self.disk.fail("write", errno.ENOSPC, times=1000)
        self.timers: list[Callable[[], None]] = []
        loop = SimpleNamespace(monotonic_ns=int, random_bits=int, later=lambda _, call: self.timers.append(call))
        options = BootstrapOptions(force_new_cluster=force)
        self.startup = Startup(loop, self.disk, NullLog(), config, options, None)  # type: ignore[arg-type]
        cluster = SimpleNamespace(cluster_id=7, members={1: None}, member=lambda _: None)
        self.startup.started(SimpleNamespace(cluster=cluster, member_id=1, first_peers={}))  # type: ignore[arg-type]


def test_cluster_id_is_stored_once_the_disk_has_space() -> None:
    start = FullDiskStart(State())
    start.timers.pop()()
    assert load_state(start.disk, "/d") == State()
    start.disk.no_faults()
    start.timers.pop()()
    assert (load_state(start.disk, "/d"), start.timers) == (State(cluster_id=7), [])


@pytest.mark.parametrize("event", [Startup.removed, Startup.close])
def test_retry_writes_nothing_after_a_removal_or_a_stop(event: Callable[[Startup], None]) -> None:
    start = FullDiskStart(State())
    start.disk.no_faults()
    event(start.startup)
    start.timers.pop()()
    assert load_state(start.disk, "/d") == (State(cluster_id=7, removed=True) if event is Startup.removed else State())


@pytest.mark.parametrize(("stored", "force"), [(State(member_id=1), False), (State(), True)], ids=["id", "force"])
def test_start_fails_if_the_id_cannot_be_erased_or_the_force_flag_recorded(stored: State, force: bool) -> None:
    with pytest.raises(OSError, match="No space left"):
        FullDiskStart(stored, force)
