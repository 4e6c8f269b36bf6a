"""Ties each case to its declaration, and checks that a limit does not act unseen."""

import functools
import json
import re
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

from quorate.sched.limit_actions import MESSAGE
from quorate.sched.limit_table import Limit
from tests.support.waiting import until

LIMIT_S = 120  # for anything that must happen, on a busy machine

_seen: set[Limit] = set()  # by `acts`, in the running test


def case(limit: Limit) -> Callable[[Callable[..., None]], Callable[..., None]]:
    """Declare a test in which a limit acts. The test must use `acts`."""

    def declare(test: Callable[..., None]) -> Callable[..., None]:
        @functools.wraps(test)
        def checked(*args: Any, **fixtures: Any) -> None:
            _seen.clear()
            test(*args, **fixtures)
            assert limit in _seen, f"the test has not checked that {limit.name} is reported"

        checked.acting = limit
        return checked

    return declare


def like_etcd(limit: Limit) -> Callable[[Callable[..., None]], Callable[..., None]]:
    """Declare a test in which a client comes near to a capacity limit, and is served as by etcd."""

    def declare(test: Callable[..., None]) -> Callable[..., None]:
        test.compared = [limit, *getattr(test, "compared", ())]
        return test

    return declare


def metric(member: Any, series: str) -> float:
    """Return the value of a series, or 0 if the member has none yet."""
    found = re.search(rf"^{re.escape(series)} (\S+)$", member.get("/metrics").decode(), re.MULTILINE)
    return float(found[1]) if found else 0


def count(member: Any, limit: Limit, action: str) -> float:
    return metric(member, f'quorate_limit_actions_total{{action="{action}",limit="{limit.name}"}}')


@contextmanager
def acts(member: Any, limit: Limit, action: str, client: str = "", times: int = 1) -> Iterator[None]:
    """Check that the block makes a limit act at least so many times, and that the log names the client.

    Without `client`, any address with a port will do. The log has a line every 10 s at most, so a second block for the
    same member, limit and action takes that long.
    """

    def logged() -> list[dict[str, Any]]:
        lines = [json.loads(line) for line in member.log().splitlines() if MESSAGE in line]
        return [line for line in lines if (line["limit"], line["action"]) == (limit.name, action)]

    before, old_lines = count(member, limit, action), len(logged())
    yield
    until(lambda: count(member, limit, action) >= before + times, why=f"{limit.name} is not counted as {action}")
    line = until(lambda: logged()[old_lines:], why=f"{limit.name} is not logged")[0]
    assert re.fullmatch(re.escape(client) or r"127\.0\.0\.1:\d+", line["last-client"]), line
    assert line["advice"] == limit.remedy
    _seen.add(limit)
