"""The rules of --audit-log-rules, which select the records to write.

    skip prefix=/registry/events/; record user=alice method=Put,Txn; skip method=Authenticate

The first rule whose conditions all hold decides. A record that no rule matches is written.
"""

import re
import shlex
from typing import Final

from quorate.base.gotext import encode, quote
from quorate.mvcc.watch.group import prefix_end
from quorate.server.audit.describe import KEY_METHODS, METHODS

_EXAMPLE: Final = 'for example "skip prefix=/events/; skip user=monitor method=Put,Txn"'
# The signs of a list, a pattern, a negation, an unexpanded variable, or typographic quotes and spaces.
_NOT_LITERAL: Final = re.compile(r"[,*?|\[{$\u00a0\u200b\u2018-\u201e]|^[\^!~=]")


class Rule:
    """One rule. An empty condition always holds."""

    def __init__(self, record: bool) -> None:
        self.record = record
        self.prefix = b""
        self.user = ""
        self.methods: list[str] = []

    def covers(self, other: Rule) -> bool:
        """Return whether this rule's conditions hold whenever those of `other` do."""
        methods = set(other.methods or METHODS) <= set(self.methods or METHODS)
        return methods and self.user in ("", other.user) and other.prefix.startswith(self.prefix)

    def matches(self, method: str, user: str, cert: str | None, key: bytes, end: bytes) -> bool:
        if self.methods and method not in self.methods:
            return False
        if self.user and self.user != (user or cert):
            return False
        prefix = self.prefix
        if not prefix:
            return True
        if not end:
            return key.startswith(prefix)
        # A range is recorded if any part of it is wanted, and skipped only if all of it is unwanted.
        endless = end == b"\0"
        if self.record:
            return key.startswith(prefix) or (key < prefix and (endless or end > prefix))
        return key.startswith(prefix) and not endless and (end.startswith(prefix) or end == prefix_end(prefix))


def is_selected(rules: list[Rule], method: str, user: str, cert: str | None, key: bytes, end: bytes) -> bool:
    """Return whether a record is to be written. `key` is empty if it has none."""
    for rule in rules:
        if rule.matches(method, user, cert, key, end):
            return rule.record
    return True


def parse_rules(text: str) -> list[Rule]:
    """Parse rules, which semicolons or line breaks separate. Raises ValueError with a text that names the rule."""
    rules: list[Rule] = []
    for number, words in enumerate(_split(text), 1):
        try:
            if rules and not (rules[-1].prefix or rules[-1].user or rules[-1].methods):
                raise ValueError("it is never reached, because the rule before it has no condition")
            rules.append(_parse_rule(words))
        except ValueError as error:
            raise ValueError(f"rule {number} ({quote(' '.join(words))}): {error}") from None
    return rules


def rule_warnings(rules: list[Rule]) -> list[str]:
    """Describe the valid rules that probably do not do what was meant."""
    warnings = []
    for number, rule in enumerate(rules, 1):
        for name, value in (("prefix", rule.prefix.decode(errors="replace")), ("user", rule.user)):
            if found := _NOT_LITERAL.search(value):
                warnings.append(
                    f"rule {number}: {name}={quote(value)} is matched literally, including {quote(found[0])}; "
                    f"lists and patterns are not supported, so write one rule for each {name}"
                )
        if rule.prefix and rule.methods and not any(method in KEY_METHODS for method in rule.methods):
            warnings.append(f"rule {number} never matches, because its methods have no key; remove the prefix")
        for before, earlier in enumerate(rules[: number - 1], 1):
            if earlier.record != rule.record and earlier.covers(rule):
                warnings.append(f"rule {number} is hidden by rule {before}, because the first match decides; swap them")
    return warnings


def _split(text: str) -> list[list[str]]:
    lexer = shlex.shlex(text, posix=True, punctuation_chars=";\n")
    lexer.whitespace, lexer.whitespace_split, lexer.commenters = " \t\r", True, ""
    rules: list[list[str]] = [[]]
    try:
        words = list(lexer)
    except ValueError:
        raise ValueError("a quote is not closed, or the text ends with a backslash") from None
    for word in words:
        if word.strip(";\n"):
            rules[-1].append(word)
        else:
            rules.append([])
    return [rule for rule in rules if rule]


def _parse_rule(words: list[str]) -> Rule:
    if words[0] not in ("record", "skip"):
        raise ValueError(f'a rule begins with "record" or "skip", {_EXAMPLE}')
    rule = Rule(words[0] == "record")
    seen: set[str] = set()
    for word in words[1:]:
        name, _, value = word.partition("=")
        if name not in ("prefix", "user", "method") or not value:
            raise ValueError(f"{quote(word)} is not prefix=PREFIX, user=NAME or method=METHOD,...; {_EXAMPLE}")
        if name in seen:
            raise ValueError(f"{name} is given twice; write one rule for each")
        seen.add(name)
        if name == "prefix":
            rule.prefix = encode(value)
        elif name == "user":
            rule.user = value
        else:
            rule.methods = value.split(",")
    for method in rule.methods:
        if method not in METHODS:
            known = ", ".join(METHODS)
            raise ValueError(f"{quote(method)} is not a recorded method (reads never are); use one of {known}")
    return rule
