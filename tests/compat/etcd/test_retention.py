"""--auto-compaction-retention is read as in etcd, with a warning if the result is surprising."""

from unittest.mock import Mock

import pytest

from quorate.base.units import HOUR
from quorate.runtime.boot import _retention


@pytest.mark.parametrize(
    ("mode", "text", "kept", "warning"),
    [
        ("revision", "1000", 1000, ""),
        ("revision", "0s", 0, ""),
        ("revision", "1h", HOUR, "=1h means 3600000000000 revisions"),
        ("periodic", "72", 72 * HOUR, ""),
        ("periodic", "1000h", 1000 * HOUR, ""),
        ("periodic", "1000", 1000 * HOUR, "first compaction is in 41 days"),
        ("periodic", "-1h", -HOUR, "turns auto compaction off"),
    ],
)
def test_retention_that_does_not_fit_the_mode_is_named(mode: str, text: str, kept: int, warning: str) -> None:
    log = Mock()
    assert _retention(mode, text, log) == kept
    assert [warning in call.args[1] for call in log.warn.call_args_list] == [True] * bool(warning)
