"""Parses the keywords of an embedded member: etcd's flags with underscores for dashes, checked as `etcd` does."""

from collections.abc import Mapping
from dataclasses import fields
from typing import Any, Final

from quorate.base.gotext import FlagValueError, quote
from quorate.base.units import MILLISECOND
from quorate.cli.etcd.flags import FLAGS, OLD_NAMES, PARSERS
from quorate.runtime.settings import MemberSettings
from quorate.server.shared.config import ServerConfig

_FIELDS: Final = {field.name for settings in (MemberSettings, ServerConfig) for field in fields(settings)}
_ALIASES: Final = {
    "heartbeat_ms": "heartbeat_interval",
    "election_ms": "election_timeout",
    "raft_read_timeout_ns": "raft_read_timeout",
    "raft_write_timeout_ns": "raft_write_timeout",
    "extensive_metrics": "metrics",
    "skip_v2_check": "v2_deprecation",
}
_DEFAULT_HEARTBEAT_MS: Final = FLAGS["heartbeat-interval"].value
_DEFAULT_ELECTION_MS: Final = FLAGS["election-timeout"].value


def read_keywords(keywords: Mapping[str, object]) -> tuple[dict[str, object], dict[str, object]]:
    """Split keywords into flag values, by flag name, and values for fields of the typed settings.

    Raises TypeError for an unknown keyword, and ValueError for an invalid flag value.
    """
    given: dict[str, object] = {}
    typed: dict[str, object] = {}
    for keyword, value in _resolve_aliases(keywords).items():
        name = keyword.replace("_", "-")
        flag = FLAGS.get(OLD_NAMES.get(name, name))
        if flag is not None:
            if value is None:
                raise TypeError(f"{keyword} must be text as for --{name}, or a typed value, not None")
            text = flag.text(value)
            try:
                given[name] = PARSERS[flag.kind](text)
            except FlagValueError as problem:
                raise ValueError(f"invalid value {quote(text)} for {keyword}: {problem}") from None
        elif keyword in _FIELDS:
            typed[keyword] = value
        else:
            raise TypeError(f"a member has no setting {keyword!r}")
    return given, typed


def _resolve_aliases(keywords: Mapping[str, Any]) -> dict[str, object]:
    """Replace the keywords of earlier releases with today's.

    Times become typed fields rather than flags, because flags have lower limits that these keywords never had.
    """
    found = dict(keywords)
    for alias, flag in _ALIASES.items():
        if alias in found and flag in found:
            raise TypeError(f"{alias} is an alias of {flag}: pass only one of them")
    if "heartbeat_ms" in found or "election_ms" in found:
        heartbeat_ms = int(found.pop("heartbeat_ms", found.pop("heartbeat_interval", _DEFAULT_HEARTBEAT_MS)))
        election_ms = int(found.pop("election_ms", found.pop("election_timeout", _DEFAULT_ELECTION_MS)))
        if heartbeat_ms <= 0 or election_ms < 2 * heartbeat_ms:
            raise ValueError(
                f"heartbeat_ms={heartbeat_ms} must be positive and at most half of election_ms={election_ms}"
            )
        found.update(tick_ns=heartbeat_ms * MILLISECOND, election_ticks=election_ms // heartbeat_ms)
    for direction in ("read", "write"):
        if f"raft_{direction}_timeout_ns" in found:
            found[f"peer_{direction}_timeout_ns"] = found.pop(f"raft_{direction}_timeout_ns")
    if found.pop("extensive_metrics", False):
        found["metrics"] = "extensive"
    if found.pop("skip_v2_check", False):
        found["v2_deprecation"] = "write-only-skip-check"
    return found
