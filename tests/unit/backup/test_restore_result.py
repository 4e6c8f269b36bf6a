"""Tests how a member learns the result of the child process that reads its archive."""

from unittest.mock import Mock

import pytest

from quorate.runtime.startup.archive import Result, read_result

LOG_LINE = b'{"level": "info", "msg": "the archive holds a backup", "fields": {"backup": "7"}}\n'


def test_result_is_returned_and_the_other_lines_are_logged():
    logged, line = [], b'{"result": {"backup": "8", "error": ""}}\n'
    assert read_result(Mock(stdout=[LOG_LINE, b"[]\n", line]), logged.append) == Result(backup="8")
    assert logged == [LOG_LINE, b"[]\n"]


@pytest.mark.parametrize("lines", [[], [LOG_LINE], [b'{"result": {"newest": "8", "error": ""}}\n']])
def test_child_that_succeeds_without_a_result_does_not_mean_an_empty_archive(lines):
    assert "no result" in read_result(Mock(stdout=lines, wait=lambda: 0), len).error
