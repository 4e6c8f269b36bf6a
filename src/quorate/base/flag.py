"""A setting of the command `etcd`, declared once: as the typed field that it fills, with its flag.

    @dataclass
    class ServerConfig:
        max_learners: int = flag("max-learners", "int", 1, "Set the max number of learner members allowed ...")

The flag --max-learners, the variable ETCD_MAX_LEARNERS, the key in the YAML file, the lines of --help and the row in
docs/configuration.md (tools/gen_config_doc.py writes it) follow from that; whoever has the object reads the attribute.
`quorate.cli.etcd.flags` finds the fields of `ServerConfig` and `MemberSettings`, and has the flags that fill none.
"""

from __future__ import annotations

from dataclasses import dataclass, field, fields
from typing import Any, Final

from quorate.base.gotext import format_duration
from quorate.base.urls import Url

USED: Final = "used"
NONE: Final = "no effect"
REFUSED: Final = "refused"


@dataclass(eq=False)
class Flag:
    """One flag."""

    name: str
    kind: str
    """How its text is read: a key of quorate.cli.etcd.flags.PARSERS."""

    value: object
    """The default."""

    help: str
    state: str = USED
    """What it does here. USED: it has etcd's effect. NONE: accepted with a warning, changes nothing, and the note says
    why. REFUSED: the member does not start, for without the effect it would be unsafe or not what was asked for."""

    note: str = ""
    old: str = ""
    """Its spelling in 3.5, where 3.6 renamed it."""

    gate: str = ""
    """The feature gate that has taken its place."""

    yaml: bool = True
    """The file has it, too: under its own name, or in a section (quorate.cli.etcd.configfile.NESTED)."""

    section: str = ""

    @property
    def boolean(self) -> bool:
        """Tell whether the flag takes no separate word."""
        return self.kind == "bool"

    @property
    def default(self) -> str:
        """The default as text."""
        return self.text(self.value)

    def text(self, value: object) -> str:
        """Return a value as one writes it behind the flag; a text is one already."""
        if isinstance(value, dict):
            return ",".join([f"{name}={str(on).lower()}" for name, on in value.items()])
        if isinstance(value, list):
            return ",".join([each.text if isinstance(each, Url) else each for each in value])
        if self.kind == "duration" and isinstance(value, int):
            return format_duration(value)
        return str(value).lower() if isinstance(value, bool) else str(value)


def flag(name: str, kind: str, value: object, help: str, note: str = "", old: str = "", yaml: bool = True) -> Any:
    """Declare a dataclass field that a flag fills; `value` is the default of both."""
    told = {"flag": Flag(name, kind, value, help, note=note, old=old, yaml=yaml)}
    if isinstance(value, list):
        return field(default_factory=lambda: list(value), metadata=told)
    return field(default=value, metadata=told)


def flags_of(settings: Any) -> dict[str, Flag]:
    """Return the flags of a dataclass by the names of their fields."""
    return {each.name: each.metadata["flag"] for each in fields(settings) if "flag" in each.metadata}
