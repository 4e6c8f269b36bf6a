"""The diffs that the review of an edit shows."""

import json

import pytest

from quorate.console.display import HIDDEN_CHANGE, compare, review

LIMIT = 100


def changed(lines: list[str]) -> list[str]:
    return [line for line in lines if line[0] in "+-"]


@pytest.mark.parametrize(
    "text", ['{"a":"é","b":N}', '{"a": "é", "b": N}', '{"a": "\\u00e9", "b": N}', '{"a":"é","b":N}\n']
)
def test_formatted_diff_has_only_the_changed_line_of_one_line_json(text: str) -> None:
    found = review(text.replace("N", "1"), text.replace("N", "2"), LIMIT)
    assert (changed(found["formatted"]), found["complete"]) == (['-  "b": 1', '+  "b": 2'], True)


@pytest.mark.parametrize("other", ["1", "2"], ids=["alone", "with a visible change"])
@pytest.mark.parametrize(
    ("old", "new"),
    [
        ('{"a":1,"b":N}', '{"a": 1, "b": N}'),
        ('{"a":1,"b":N}', '{"a":1,"b":N} '),
        ('{"a":1,"b":N}', '{"a":1,"b":N}\n'),
        ('{"a":1,"b":N}', '{"a":1,\n"b":N}'),
        ('{"a":1.5,"b":N}', '{"a":1.50,"b":N}'),
        ('{"a":100.0,"b":N}', '{"a":1e2,"b":N}'),
        ('{"a":0,"b":N}', '{"a":-0,"b":N}'),
        ('{"a":0.1,"b":N}', '{"a":0.10000000000000000001,"b":N}'),
        ('{"a":1,"b":N}', '{"a":0,"a":1,"b":N}'),
        ('{"a":0,"a":1,"b":N}', '{"a":9,"a":1,"b":N}'),
        ('{"a":"é","b":N}', '{"a":"\\u00e9","b":N}'),
        ('{"a":"\\ud800","b":N}', '{"a":"\\ud801","b":N}'),
        ('{"apiVersion":"v1","kind":"A","a":1,"b":N}', '{"kind":"A","apiVersion":"v1","a":1,"b":N}'),
    ],
)
def test_change_that_formatting_hides_needs_the_exact_diff(old: str, new: str, other: str) -> None:
    old, new = old.replace("N", "1"), new.replace("N", other)
    found = review(old, new, LIMIT)
    assert not found["complete"]
    assert changed(found["lines"]) == [f"-{old}", *[f"+{line}" for line in new.splitlines()]]


def test_truncated_formatted_diff_needs_the_exact_diff() -> None:
    found = review(json.dumps([1] * LIMIT), json.dumps([2] * LIMIT), LIMIT)
    assert found["formatted"][-1].endswith("more lines")
    assert not found["complete"]


@pytest.mark.parametrize(
    ("old", "new"),
    [("a", "b"), ("", "[1]"), ("[1]", "[2"), ("[\n1]", "[\n2]"), pytest.param("[]", "[" * 999 + "]" * 999, id="deep")],
)
def test_other_values_are_not_formatted(old: str, new: str) -> None:
    found = review(old, new, LIMIT)
    assert changed(found["lines"])
    assert list(found) == ["lines"]


def test_change_of_a_secret_that_formatting_drops_is_not_shown() -> None:
    old, new = [b'{"password":"hunter%d","password":""}' % number for number in (2, 3)]
    assert compare(b"k", old, new, False, LIMIT) == {"diff": [HIDDEN_CHANGE], "veiled": True}
    assert "hunter3" in "".join(compare(b"k", old, new, True, LIMIT)["diff"])
