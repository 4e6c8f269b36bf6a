"""Write the flag tables into docs/reference/configuration.md. With --check, only check that they are current."""

import sys
from collections.abc import Iterator
from pathlib import Path

from generated import filled, table, update, wrap

ROOT = Path(__file__).resolve().parent.parent
sys.path.insert(0, str(ROOT / "src"))

from quorate.base.flag import NONE, REFUSED, Flag  # noqa: E402
from quorate.cli.etcd.configfile import NESTED  # noqa: E402
from quorate.cli.etcd.flags import IGNORED, SECTIONS  # noqa: E402

PAGE = ROOT / "docs/reference/configuration.md"
HEADING = ("Flag", "Default", "Description")


def state(flag: Flag) -> str:
    if flag.state == REFUSED:
        return f"**Refused**: {flag.note}"
    if flag.state == NONE:
        return f"**No effect**: {flag.note}"
    return f"**In Quorate**: {flag.note}" if flag.note else ""


def key(flag: Flag) -> str:
    """Describe the setting's key in the config file, unless that is the flag's name."""
    for path, names in NESTED.items():
        for text, name in names.items():
            if name == flag.name:
                for part in reversed(path.split()):
                    text = f"{part}: {{{text}}}"
                return f"Key: `{text}`."
    return "" if flag.yaml else "No config file key."


def row(flag: Flag) -> tuple[str, ...]:
    default = f"`{flag.default}`" if flag.default else ""
    names = f"`--{flag.name}`" + (f", `--{flag.old}`" if flag.old else "")
    gate = f"Replaced by the feature gate `{flag.gate}`." if flag.gate else ""
    return names, default, " ".join([flag.help.rstrip(". ") + ".", gate, key(flag), state(flag)])


def flag_tables() -> Iterator[str]:
    for section, flags in SECTIONS:
        yield from (f"## {section}", table(HEADING, map(row, flags)))


if __name__ == "__main__":
    ignored = wrap(", ".join(f"`--{name}`" for name in IGNORED))
    update({PAGE: filled(PAGE, {"flags": flag_tables(), "ignored": [ignored]})})
