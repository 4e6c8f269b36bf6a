"""No regular expression in Quorate has nested repetition, which could cause exponential backtracking."""

import ast
import re
import runpy
import sys
from collections.abc import Iterator
from pathlib import Path
from re import _constants, _parser
from typing import Any

import pytest

SOURCES = Path(__file__).parents[3] / "src"
USERS = [path for path in sorted(SOURCES.rglob("*.py")) if "\nimport re\n" in path.read_text()]
BACKTRACKING = (_constants.MAX_REPEAT, _constants.MIN_REPEAT)


def is_nested(parsed: Any, inside: bool = False) -> bool:
    """Return whether one unbounded repetition contains another, and both can backtrack."""
    for code, arguments in parsed:
        if code in BACKTRACKING:
            endless = arguments[1] == _constants.MAXREPEAT
            if (endless and inside) or is_nested(arguments[2], inside or endless):
                return True
        elif code is _constants.POSSESSIVE_REPEAT:
            if is_nested(arguments[2]):
                return True
        elif code is _constants.ATOMIC_GROUP:
            if is_nested(arguments):
                return True
        elif code is _constants.BRANCH:
            if any(is_nested(branch, inside) for branch in arguments[1]):
                return True
        elif isinstance(arguments, tuple):  # Groups, lookaheads and lookbehinds keep their subpatterns in a tuple.
            within = [part for part in arguments if isinstance(part, _parser.SubPattern)]
            if any(is_nested(part, inside) for part in within):
                return True
    return False


def patterns(path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[str | bytes]:
    """Yield the patterns that a module compiles at import, and the literal patterns in its other `re` calls."""
    name = ".".join(path.relative_to(SOURCES).with_suffix("").parts)
    compile_it, seen = re.compile, []

    def compile_seen(pattern: Any, flags: int = 0) -> Any:
        if sys._getframe(1).f_globals["__name__"] == name:
            seen.append(pattern)
        return compile_it(pattern, flags)

    with monkeypatch.context() as patch:
        patch.setattr(re, "compile", compile_seen)
        runpy.run_path(str(path), run_name=name)
    yield from seen
    for node in ast.walk(ast.parse(path.read_text())):
        if isinstance(node, ast.Call) and ast.unparse(node.func).startswith("re."):
            yield from [text.value for text in node.args[:1] if isinstance(text, ast.Constant)]


@pytest.mark.parametrize("path", USERS, ids=lambda path: path.stem)
def test_source_patterns_have_no_nested_repetition(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    assert [pattern for pattern in patterns(path, monkeypatch) if is_nested(_parser.parse(pattern))] == []


@pytest.mark.parametrize(
    "pattern", ["(a+)+", '"(?:[^"]+|x)*"', "(?:(?:a*b)?c)*", "(a|b*?)+", "(?=(a+)+)", "(x(?>(a+)+))"]
)
def test_nested_repetition_is_detected(pattern: str) -> None:
    assert is_nested(_parser.parse(pattern))


@pytest.mark.parametrize("pattern", ["(?:a++|b)*", "(?:a+)*+", "(?:_?[0-9])+", "a+b*", "(?:a{1,3},)*", "(?:(?>a+)b)*"])
def test_possessive_atomic_and_bounded_repetition_is_accepted(pattern: str) -> None:
    assert not is_nested(_parser.parse(pattern))
