"""The checked flags and arguments of `quorate certs` and its subcommands."""

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from datetime import timedelta
from pathlib import Path
from typing import Final

from quorate.base.gotext import FlagValueError, parse_duration
from quorate.base.units import SECOND
from quorate.cli.certs import CertsError
from quorate.cli.framework.program import Context

KEY_TYPES: Final = ("ecdsa:256", "ecdsa:384", "ecdsa:521", "rsa:2048", "rsa:3072", "rsa:4096")
LAYOUT_NAMES: Final = ("cfssl", "kubeadm", "separate")
FORMATS: Final = ("simple", "json")
KEY_TYPE: Final = "ecdsa:256"
EXPIRY: Final = "43800h"
CA_CN: Final = "etcd"
CA_EXPIRY: Final = "3650d"


@dataclass(frozen=True)
class Options:
    """The flags and arguments. A flag that was not given is None."""

    names: Sequence[str]
    home: Path
    wants_json: bool
    client_only: bool
    layout: str | None
    client_cn: str | None
    key_type: str | None
    expiry: timedelta | None
    ca_cn: str | None
    ca_expiry: timedelta | None


def options_of(context: Context) -> Options:
    """Raises CertsError."""

    def given(name: str, choices: Sequence[str] = ()) -> str | None:
        if name not in context.changed:
            return None
        if choices and context.text(name) not in choices:
            raise CertsError(f"invalid --{name} {context.text(name)!r}: expected one of {', '.join(choices)}")
        return context.text(name)

    def duration(name: str) -> timedelta | None:
        return lifetime(context.text(name), f"--{name}") if name in context.changed else None

    if not context.text("dir"):
        raise CertsError("--dir is empty")
    for name in ("client-cn", "ca-cn"):
        if (common_name := given(name)) is not None and not 1 <= len(common_name.encode()) <= 64:
            raise CertsError(f"invalid common name {common_name!r}: give --{name} a name of 1 to 64 bytes")
    return Options(
        names=context.args,
        home=Path(context.text("dir")),
        wants_json=given("write-out", FORMATS) == "json",
        client_only="client-only" in context.changed and context.on("client-only"),
        layout=given("layout", LAYOUT_NAMES),
        client_cn=given("client-cn"),
        key_type=given("key-type", KEY_TYPES),
        expiry=duration("expiry"),
        ca_cn=given("ca-cn"),
        ca_expiry=duration("ca-expiry"),
    )


def lifetime(text: str, what: str = "lifetime") -> timedelta:
    """Parse a duration. Raises CertsError."""
    with suppress(FlagValueError):
        if (seconds := parse_duration(text, days=True) // SECOND) > 0:
            return timedelta(seconds=seconds)
    raise CertsError(f"invalid {what} {text!r}: expected a duration from 1s to 106751d, such as 43800h or 90d")
