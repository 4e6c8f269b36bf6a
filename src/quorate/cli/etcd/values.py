"""The setting values from flags, the environment or a file, and the handling of removed and deprecated settings."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final, cast

from quorate.base.flag import NONE
from quorate.base.urls import Url
from quorate.cli.etcd.flags import BETA_GATES, FLAGS, GATES, OLD_NAMES, definitions, deprecation, successor
from quorate.cli.framework.flags import FlagSet
from quorate.interfaces import Log

_OLD_PERSIST: Final = "experimental-enable-lease-checkpoint-persist"
_V3_DISCOVERY: Final = ("endpoints", "token", "cert", "key", "cacert", "user", "password")


class SettingError(Exception):
    """A setting or a combination of settings is invalid. The text is etcd's where etcd has one."""


@dataclass(frozen=True)
class Ignored:
    """Takes the place of a value that was given but is not used."""

    warning: str


class Values(FlagSet):
    """The value of every setting, whatever its source; `changed` names those that were given explicitly."""

    def __init__(self, given: Mapping[str, object], explicit: set[str], from_file: bool) -> None:
        super().__init__(definitions())
        self.ignored = {name: value for name, value in given.items() if isinstance(value, Ignored)}
        self.values = {name: value for name, value in given.items() if name not in self.ignored}
        self.changed = explicit - set(self.ignored)
        self.from_file = from_file
        for old, name in OLD_NAMES.items():
            if old in self.values and name not in self.values:
                self.values[name] = given[old]

    def urls(self, name: str) -> list[Url]:
        return cast("list[Url]", self.value(name))

    def has_initial_cluster(self) -> bool:
        """Tell whether --initial-cluster is set. In a file, as in etcd, its default value does not count."""
        is_default = self.text("initial-cluster") == FLAGS["initial-cluster"].value
        return "initial-cluster" in self.changed and not (self.from_file and is_default)

    def ignore(self, name: str, reason: str) -> None:
        """Drop a removed setting, with a warning if it has a value."""
        if self.values.pop(name, "") != "":
            self.ignored[name] = Ignored(f"--{name} was removed in etcd 3.7 and is ignored, because {reason}")
        self.changed.discard(name)


def warn_deprecated(values: Values, log: Log) -> None:
    """Warn about settings that are ignored, deprecated, removed in etcd 3.7, or without effect in Quorate."""
    for ignored in values.ignored.values():
        log.warn("etcdmain/config.go", ignored.warning)
    for name in sorted(values.changed):
        text = deprecation(name)
        if text:
            log.warn("etcdmain/config.go", text)
        flag = FLAGS.get(OLD_NAMES.get(name, name))
        if flag is not None and flag.state == NONE and values.value(flag.name) != flag.value:
            log.warn("etcdmain/config.go", f"--{name} has no effect: {flag.note}")


def effective_gates(values: Values) -> dict[str, bool]:
    """Return every feature gate's value. A removed flag sets its gate unless --feature-gates names that gate."""
    wanted = cast("dict[str, bool]", values.value("feature-gates"))
    gates = dict(GATES)
    for special, is_beta in (("AllAlpha", False), ("AllBeta", True)):
        if special in wanted:
            for name in GATES:
                if name not in ("AllAlpha", "AllBeta") and (name in BETA_GATES) is is_beta:
                    gates[name] = wanted[special]
    gates.update(wanted)
    for name, flag in FLAGS.items():
        if flag.gate and name in values.values and flag.gate not in wanted:
            gates[flag.gate] = values.on(name)
    if not gates["LeaseCheckpoint"] and values.on(_OLD_PERSIST) and "LeaseCheckpointPersist" not in wanted:
        gates["LeaseCheckpointPersist"] = False
        values.ignore(_OLD_PERSIST, "feature gate LeaseCheckpoint is disabled")
    return gates


def check_spellings(values: Values) -> None:
    """Drop the removed settings that are given together with their successors."""
    for old, name in OLD_NAMES.items():
        if name in values.changed:
            values.ignore(old, f"{successor(old)} is set")
    for name, flag in FLAGS.items():
        if flag.gate in cast("dict[str, bool]", values.value("feature-gates")):
            values.ignore(name, f"feature gate {flag.gate} is set")
    others = ["discovery-srv", *[f"discovery-{name}" for name in _V3_DISCOVERY]]
    if values.has_initial_cluster():
        others.append("initial-cluster")
    for other in filter(values.value, others):
        values.ignore("discovery", f"--{other} is set")
        values.ignore("discovery-proxy", f"--{other} is set")
