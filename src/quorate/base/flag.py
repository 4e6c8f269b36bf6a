"""Declares a setting of the `etcd` command once, as a typed dataclass field with its flag.

    @dataclass
    class ServerConfig:
        max_learners: int = flag("max-learners", "int", 1, "Set the max number of learner members allowed ...")

This defines the flag --max-learners, the variable ETCD_MAX_LEARNERS, the key in the YAML file, the entry in --help, and
the row in docs/reference/configuration.md (written by tools/gen_config_doc.py). Code reads the setting as an attribute.

`quorate.cli.etcd.flags` collects these fields from `ServerConfig` and `MemberSettings`. It also declares the flags that
do not map to a single field.
"""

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
    """The value's type: a key of quorate.cli.etcd.flags.PARSERS."""

    value: object
    """The default."""

    help: str
    state: str = USED
    """How Quorate treats the flag.

    - USED: it works as in etcd, apart from any difference in `note`.
    - NONE: it is accepted with a warning and has no effect. `note` gives the reason.
    - REFUSED: the member does not start, because ignoring the flag would be unsafe or misleading.
    """

    note: str = ""
    old: str = ""
    """The flag's name in etcd 3.5, if 3.6 renamed it."""

    gate: str = ""
    """The feature gate that replaces the flag."""

    yaml: bool = True
    """Whether the config file has this setting, at the top level or in a section (cli.etcd.configfile.NESTED)."""

    section: str = ""

    @property
    def boolean(self) -> bool:
        """Whether the flag is boolean, and so does not take the next argument as its value."""
        return self.kind == "bool"

    @property
    def default(self) -> str:
        """The default as text."""
        return self.text(self.value)

    def text(self, value: object) -> str:
        """Format a value as it is written on the command line."""
        if isinstance(value, dict):
            return ",".join([f"{name}={str(on).lower()}" for name, on in value.items()])
        if isinstance(value, list):
            return ",".join([each.text if isinstance(each, Url) else each for each in value])
        if self.kind == "duration" and isinstance(value, int):
            return format_duration(value)
        return str(value).lower() if isinstance(value, bool) else str(value)


def flag(name: str, kind: str, value: object, help: str, note: str = "", old: str = "", yaml: bool = True) -> Any:
    """Declare a dataclass field that a flag fills; `value` is the default of both."""
    metadata = {"flag": Flag(name, kind, value, help, note=note, old=old, yaml=yaml)}
    if isinstance(value, list):
        return field(default_factory=lambda: list(value), metadata=metadata)
    return field(default=value, metadata=metadata)


def flags_of(settings: Any) -> dict[str, Flag]:
    """Return the flags of a dataclass by the names of their fields."""
    return {each.name: each.metadata["flag"] for each in fields(settings) if "flag" in each.metadata}
