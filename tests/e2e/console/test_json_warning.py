"""Which edits get the warning about invalid JSON."""

import pytest

from quorate.console.display import json_warning


@pytest.mark.parametrize(
    ("old", "new", "reason"),
    [
        ("{}", '{"a": 1\n "b": 2}', "Expecting ',' delimiter at line 2, column 2"),
        (" []", "", "Expecting value at line 1, column 1"),
        ('"a"', '"a', "Unterminated string starting at line 1, column 1"),
        ("[]", "[NaN]", "JSON does not allow NaN"),
        pytest.param("[]", "[" * 1_000_000, "nested too deeply to parse", id="deep"),
    ],
)
def test_warning_names_the_error(old: str, new: str, reason: str) -> None:
    assert json_warning(old, new).endswith(reason)


@pytest.mark.parametrize(
    ("old", "new"),
    [("", "{"), ("[section]", "{"), ("1.2", "1.2.1"), ("{}", "null"), pytest.param("[]", "1" * 5000, id="long number")],
)
def test_no_warning_unless_valid_json_becomes_invalid(old: str, new: str) -> None:
    assert json_warning(old, new) == ""
