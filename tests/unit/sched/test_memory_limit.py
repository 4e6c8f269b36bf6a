"""Reading the cgroup's memory limit, and dividing it."""

from pathlib import Path

import pytest

from quorate.interfaces import NullLog
from quorate.runtime.startup.memory import cgroup_limit, follow_limit
from quorate.sched.limits import KIB, MIB, Limits
from quorate.server.shared.config import ServerConfig

V1, V2 = "cgroup cgroup rw,cpu,memory", "cgroup2 cgroup2 rw"
OLD, NEW, HIGH = "memory.limit_in_bytes", "memory.max", "memory.high"
CGROUPS = {
    "v2 container": (V2, "/", "0::/", {NEW: 5}, 5),
    "v2 unlimited": (V2, "/", "0::/", {NEW: "max"}, 0),
    "v2 throttled first": (V2, "/", "0::/a", {f"a/{NEW}": 9, f"a/{HIGH}": 5}, 5),
    "v2 only an ancestor throttles": (V2, "/", "0::/a", {f"a/{NEW}": "max", f"a/{HIGH}": "max", HIGH: 5}, 5),
    "v2 killed first": (V2, "/", "0::/", {NEW: 5, HIGH: 9}, 5),
    "lowest ancestor": (V2, "/", "0::/a/b:c", {NEW: 9, f"a/{NEW}": 5, f"a/b:c/{NEW}": 7, f"x/{NEW}": 1}, 5),
    "nested container": (V2, "/a", "0::/a/b", {NEW: 9, f"b/{NEW}": 5, f"a/b/{NEW}": 1, f"../{NEW}": 1}, 5),
    "another subtree": (V2, "/a", "0::/ab", {NEW: 5}, 0),
    "outside the namespace": (V2, "/", "0::/../a", {NEW: 5}, 0),
    "v1 container": (V1, "/docker/a", "4:cpu,memory:/docker/a\n3:pids:/\n0::/", {OLD: 5}, 5),
    "v1 unlimited": (V1, "/", "4:cpu,memory:/", {OLD: 9223372036854771712}, 0),
    "v1 hidden ancestor": (V1, "/", "4:cpu,memory:/", {OLD: 9, "memory.stat": "rss 1\nhierarchical_memory_limit 5"}, 5),
    "unreadable": (V2, "/", "0::/", {f"{NEW}/folder": 5}, 0),
    "malformed": (V2, "/", "nonsense", {NEW: 5}, 0),
}


@pytest.mark.parametrize("case", CGROUPS)
def test_cgroup_limit(case: str, tmp_path: Path) -> None:
    kind, root, groups, files, expected = CGROUPS[case]
    (tmp_path / "cgroup").write_text(f"{groups}\n")
    mounts = f"1 0 0:1 / / rw - ext4 /dev/a rw\n2 1 0:2 {root} {tmp_path}/c\\040g rw shared:1 - {kind}\n"
    (tmp_path / "mountinfo").write_text(mounts)
    for name, value in files.items():
        path = tmp_path / "c g" / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(f"{value}\n")
    assert cgroup_limit(tmp_path) == expected


def test_there_is_no_limit_without_proc(tmp_path: Path) -> None:
    assert cgroup_limit(tmp_path) == 0


class Warnings(NullLog):
    def __init__(self) -> None:
        self.texts: list[str] = []

    def warn(self, caller: str, msg: str, **fields: object) -> None:
        self.texts.append(msg.partition(",")[0])


@pytest.mark.parametrize(
    ("limit", "agent", "flags", "sizes", "warnings"),
    [
        (0, True, {}, (4096, 256, 16), []),
        (65_536, False, {}, (4096, 256, 16), []),
        (256, False, {}, (64, 8, 4), []),
        (256, True, {}, (32, 4, 2), []),
        (128, True, {}, (32, 4, 2), ["the memory limit is too low"]),
        (256, False, {"client": 128}, (128, 8, 4), []),
        (256, False, {"response": 100}, (148, 8, 4), []),
        (256, False, {"client": 512}, (512, 8, 4), ["the memory budgets exceed the memory limit"]),
    ],
)
def test_sizes_in_mib(limit: int, agent: bool, flags: dict[str, int], sizes: tuple[int], warnings: list[str]) -> None:
    config, log = ServerConfig(**{f"max_{name}_memory_bytes": size * MIB for name, size in flags.items()}), Warnings()
    follow_limit(config, limit * MIB, 8192 * MIB, agent, log)
    found = (config.budgets().total(), config.raft_log_bytes, config.buffer_bytes(16 * MIB))
    assert tuple(size / MIB for size in found) == sizes
    assert log.texts == warnings


@pytest.mark.parametrize(
    ("machine", "cgroup", "flag", "followed"),
    [
        pytest.param(512, 0, 0, 512, id="small machine"),
        pytest.param(3072, 0, 0, 3072, id="3 GiB installed"),
        pytest.param(3700, 0, 0, 0, id="4 GiB installed"),
        pytest.param(8192, 16_384, 0, 16_384, id="large machine with a higher limit"),
        pytest.param(2048, 512, 0, 512, id="lower limit"),
        pytest.param(2048, 8192, 0, 2048, id="higher limit"),
        pytest.param(2048, 0, 128, 2048, id="flag that fits"),
        pytest.param(2048, 0, 4096, 0, id="flag that opts out"),
        pytest.param(2048, 512, 4096, 512, id="no opting out of the cgroup"),
        pytest.param(-1, 0, 0, 0, id="unknown size"),
    ],
)
def test_memory_of_a_small_machine_is_a_limit(machine: int, cgroup: int, flag: int, followed: int) -> None:
    config = ServerConfig(max_client_memory_bytes=flag * MIB)
    follow_limit(config, cgroup * MIB, machine * MIB, False, NullLog())
    assert config.memory_bytes == followed * MIB


def test_client_borrows_what_others_leave_free_and_they_keep_their_shares() -> None:
    budgets = ServerConfig(memory_bytes=288 * MIB).budgets()
    responses, share = budgets.responses, 9 * MIB
    budgets.unsent.used = 6 * MIB
    assert not responses.borrow("a", 91 * MIB, share)
    assert responses.borrow("a", 90 * MIB, share)
    assert not responses.borrow("a", 1, share)
    assert responses.borrow("b", share, share)
    assert not responses.borrow("c", 1, share)
    budgets.requests.used = budgets.requests.limit
    assert budgets.requests.exhausted()
    responses.release("a", 90 * MIB)
    assert not budgets.requests.exhausted()


@pytest.mark.parametrize(
    "settings",
    [
        {},
        {"memory_bytes": 1024 * MIB, "max_client_memory_bytes": 128 * MIB},
        {"memory_bytes": 1024 * MIB, "max_response_memory_bytes": MIB},
    ],
)
def test_budget_does_not_borrow_without_a_limit_or_beyond_a_flag(settings: dict[str, int]) -> None:
    responses = ServerConfig(**settings).budgets().responses
    assert not responses.borrow("a", responses.limit + 1, responses.limit + 1)


@pytest.mark.parametrize(("memory", "reserve"), [(0, 3 * MIB), (256 * MIB, 32 * KIB)])
def test_reserves_of_connections_shrink_only_under_a_limit(memory: int, reserve: int) -> None:
    budget = ServerConfig(memory_bytes=memory).budgets().requests
    budget.used = 2 * budget.limit
    assert budget.request_reserve(Limits()) == 3 * MIB
    budget.used += 3 * MIB
    assert budget.request_reserve(Limits()) == reserve


@pytest.mark.parametrize(("memory", "backlog"), [(0, MIB), (256 * MIB, 1)])
def test_backlog_of_long_responses_shrinks_only_under_a_limit(memory: int, backlog: int) -> None:
    budget = ServerConfig(memory_bytes=memory).budgets().unsent
    assert budget.backlog(MIB) == MIB
    budget.used = budget.limit
    assert budget.backlog(MIB) == backlog
