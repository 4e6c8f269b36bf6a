"""JSON field names are snake_case. Four commands were released with camelCase names, and print both."""

import re

_WORD_START = re.compile(r"(?<=[a-z0-9])(?=[A-Z])")


def with_snake_case(value: object) -> object:
    """Return a JSON value in which each camelCase field is also present under its snake_case name."""
    if isinstance(value, list):
        return [with_snake_case(each) for each in value]
    if not isinstance(value, dict):
        return value
    fields = {name: with_snake_case(each) for name, each in value.items()}
    return {_WORD_START.sub("_", name).lower(): each for name, each in fields.items()} | fields
