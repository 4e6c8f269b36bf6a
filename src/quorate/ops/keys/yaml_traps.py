"""Find YAML that is valid, but probably does not mean what was typed: a part of a value is dropped or changed.

`map_writer` writes none of it. Each problem is a text for the operator, which quotes no value.
"""

import re
from collections.abc import Iterator
from itertools import pairwise
from typing import Any, Final

import yaml

QUOTE: Final = "put the text in single quotes, as in KEY: 'TEXT'"
WRAPPED_COLUMNS: Final = 72  # formatters and editors wrap a long text at this width or more
BINARY: Final = "tag:yaml.org,2002:binary"

_CUT: Final = f"# begins a comment, which cuts the text; {QUOTE}, or put a space between # and the comment"
_UNUSED: Final = f"& begins an anchor, which is not part of the text, and no alias uses it; {QUOTE}"
_SEPARATORS: Final = "\x85\u2028\u2029"  # line breaks in YAML 1.1 and libyaml, but ordinary characters in YAML 1.2
_SEPARATOR: Final = re.compile(f"[{_SEPARATORS}]")
_ORDINARY: Final = str.maketrans(_SEPARATORS, "\ue000" * len(_SEPARATORS))
_COMMENT_AFTER_TEXT: Final = re.compile(r"[ \t]*+#++(?![^\S\r\n]+[^ \t\r\n])")
_COMMENT_AS_VALUE: Final = re.compile(r"[ \t]*+#(?![^\S\r\n]+[^ \t\r\n])")
_COMMENT_BELOW: Final = re.compile(r"[ \t]*+[\r\n]++( ++)#\S")
_COMMENT_LINE: Final = re.compile(r"( ++)#\S")
_TIGHT_COMMENT: Final = re.compile(r"[^#]*+#\S")
_BYTE_ORDER_MARK: Final = re.compile(r"[\r\n](?=\ufeff)")
_LINE_BREAK: Final = re.compile(r"\r\n?|\n")


class TrapError(Exception):
    """The text at the position `at` would be misread."""

    def __init__(self, at: int, problem: str) -> None:
        super().__init__(problem)
        self.at = at


def parse(text: str) -> Iterator[Any]:
    """Iterate over the events of a text, with libyaml if it is installed."""
    events: Iterator[Any] = yaml.parse(text, getattr(yaml, "CBaseLoader", yaml.BaseLoader))
    return events


def checked_events(text: str) -> Iterator[Any]:
    """Like `parse`, for a flat map. Raises TrapError too."""
    if mark := _BYTE_ORDER_MARK.search(text):
        raise TrapError(mark.end(), "the line begins with a byte order mark, as after joining two files; remove it")
    unused: dict[str, int] = {}  # the positions of anchors that may be the first word of a text
    key: Any = None  # the key whose value comes next
    is_flow = False
    for event in _in_both_versions(text) if _SEPARATOR.search(text) else parse(text):
        yield event  # first, because the caller's errors are more specific
        if isinstance(event, yaml.MappingStartEvent):
            is_flow = bool(event.flow_style)
        elif isinstance(event, yaml.AliasEvent):
            unused.pop(event.anchor or "", None)
        elif isinstance(event, yaml.ScalarEvent):
            at = event.start_mark.index if event.start_mark else 0
            if problem := _scalar_problem(text, event) or (key and _value_problem(text, key, event, is_flow)):
                raise TrapError(at, problem)
            if event.anchor in unused:
                raise TrapError(unused[event.anchor], _UNUSED)
            if event.anchor and not event.style:
                unused[event.anchor] = at
        if isinstance(event, yaml.ScalarEvent | yaml.AliasEvent):
            key = None if key else event
    if unused:
        raise TrapError(min(unused.values()), _UNUSED)


def _scalar_problem(text: str, event: Any) -> str:
    if event.tag == BINARY:
        return ""
    if event.style in ("|", ">") and not event.value:
        return f"{event.style} begins a block, but no indented lines follow; {QUOTE}, or write '' for an empty value"
    if event.style in ("|", ">"):
        return ""
    start, end = event.start_mark, event.end_mark
    if start.line != end.line and _has_short_line(" " * start.column + text[start.index : end.index], event):
        return (
            "YAML joins the lines of this text; write it without quotes after | to keep them, or after >- to join them"
        )
    if event.style:
        return ""
    if event.value and _COMMENT_AFTER_TEXT.match(text, end.index):
        return _CUT
    if not event.value and _COMMENT_AS_VALUE.match(text, end.index):
        return f"# begins a comment, so the value is empty; {QUOTE}, or write '' before the #"
    return ""


def _has_short_line(source: str, event: Any) -> bool:
    """Return whether a scalar has a line break that wrapping does not explain.

    In quotes, programs write a line break of the value as an empty line, and continue a line after a backslash.
    """
    lines = _LINE_BREAK.split(source)
    if (event.anchor or event.tag) and all(word[0] in "&!" for word in lines[0].split()):
        del lines[0]
    return any(
        len(line) + 1 + len(following.lstrip(" \t").partition(" ")[0]) <= WRAPPED_COLUMNS
        for line, following in pairwise(lines)
        if not event.style or (line.strip() and following.strip() and not (event.style == '"' and line.endswith("\\")))
    )


def _value_problem(text: str, key: Any, value: Any, is_flow: bool) -> str:
    """Check what is between a key and a value without quotes, and below an empty value or a block."""
    comment = _COMMENT_LINE.match(text, value.end_mark.index) if value.style in ("|", ">") else None
    if comment and len(comment[1]) > key.start_mark.column:
        return "a line with # is indented less than its block, so it is a comment; indent it like the other lines"
    if value.style or value.tag == BINARY:
        return ""
    between = text[key.end_mark.index : value.start_mark.index]
    if is_flow and ":" not in between:
        return f"an entry between braces has no ': ', as if a comma has cut a value; {QUOTE}"
    below = None if value.value else _COMMENT_BELOW.match(text, value.end_mark.index)
    if _TIGHT_COMMENT.match(between) or (below and len(below[1]) > key.start_mark.column):
        return _CUT
    return ""


def _in_both_versions(text: str) -> Iterator[Any]:
    """Like `parse`, but raise TrapError where YAML 1.1 and 1.2 disagree. Programs write files for either version."""
    at = 0
    try:
        for event, other in zip(parse(text), parse(text.translate(_ORDINARY)), strict=False):
            if _content(event) != _content(other):
                break
            yield event
            at = event.end_mark.index if isinstance(event, yaml.ScalarEvent) and event.end_mark else at
        else:
            return
    except yaml.MarkedYAMLError as error:
        if not _SEPARATOR.search(text, at, error.problem_mark.index + 1 if error.problem_mark else at):
            raise
    found = _SEPARATOR.search(text, at) or _SEPARATOR.search(text)
    assert found
    code = ord(found[0])
    raise TrapError(
        found.start(),
        f"only some YAML readers take the character U+{code:04X} for a line break; remove it, or put the text in "
        f'double quotes and write an escape, as in KEY: "one\\u{code:04x}two"',
    )


def _content(event: Any) -> tuple[type, str]:
    return type(event), getattr(event, "value", "").translate(_ORDINARY)
