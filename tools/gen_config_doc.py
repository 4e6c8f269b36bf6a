"""Write docs/configuration.md from the table of flags; with --check, only tell whether it is up to date."""

from __future__ import annotations

import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
sys.path.insert(0, str(ROOT / "src"))

from quorate.base.flag import NONE, REFUSED, Flag  # noqa: E402
from quorate.cli.etcd.configfile import NESTED  # noqa: E402
from quorate.cli.etcd.flags import FLAGS, GATES, IGNORED, OLD_NAMES, SECTIONS  # noqa: E402

PAGE = ROOT / "docs" / "configuration.md"

INTRO = """# Settings

<!-- Made by tools/gen_config_doc.py from src/quorate/cli/etcd/flags.py; do not edit. -->

Every setting of etcd 3.5 to 3.7 is accepted, as a flag (`--name=value`, `-name value`), as an environment variable
(`ETCD_NAME`), or in a YAML file (`--config-file`, or `ETCD_CONFIG_FILE`).

- If a file is given, flags and variables are ignored.
- A flag and its variable may both be set if their values are equal. Different values are an error.
- An empty variable counts as absent.
- An unknown `ETCD_*` variable is logged as a warning. Its value is logged as `[redacted]` unless it is empty, `true` or
  `false`. Passwords in known variables are redacted too.
- Booleans take no separate word: `--pre-vote=false`.

## Durations and sizes

| Settings | Examples | A number without a unit means |
|---|---|---|
| Durations | `5s`, `1h30m` | nanoseconds (in the file only) |
| `heartbeat-interval`, `election-timeout` | `100`, `100ms`, `1s` | milliseconds |
| `auth-token-ttl` | `300`, `5m` | seconds |
| `*-bytes` | `8GB`, `8G` (powers of 1000); `8GiB`, `8Gi`, `1.5Mi` (powers of 1024); `8e9` | bytes |
| `bootstrap-defrag-threshold-megabytes` | `100`, `1Gi` | MiB |

Upstream etcd accepts a unit only in the flags and variables of the first row. If you may roll back to upstream etcd,
use plain numbers everywhere else.

## The config file

The file is YAML or JSON, and is read as etcd reads it.

- Tabs are allowed between words, but not as YAML indentation.
- `10:30` and `2025-03-01` are strings. `010` is octal. `yes`, `no`, `on`, `off`, `y` and `n` are booleans.
- Where a string is expected, any scalar is taken as written: `name: 007` is `007`. Upstream etcd needs quotes there.
- Keys are case-insensitive. A key without a value keeps its default.
- An unknown key is ignored. A warning names it and suggests the nearest known key.

## Removed settings

The settings that etcd 3.7 has removed (`--experimental-*`, `--discovery`) still work, with a warning. A removed setting
is ignored, also with a warning, in these cases:

- Its successor is set too. For `--discovery`, that is any other way to bootstrap, such as `--initial-cluster`.
- It comes from a variable or the file, and its value is invalid or would be refused. etcd 3.7 ignores it there too.

## How to read the tables

What the last column says: nothing where a setting has etcd's effect; **none** where it is accepted with a warning and
changes nothing, which is safe; **refused** where the member does not start with it, because running without its effect
would be unsafe or not what was asked for.
"""


def cell(text: str) -> str:
    return text.replace("|", "\\|").replace("\n", " ")


def state(flag: Flag) -> str:
    if flag.state == REFUSED:
        return f"**refused**: {flag.note}"
    if flag.state == NONE:
        return f"**none**: {flag.note}"
    return flag.note


def key(flag: Flag) -> str:
    """Where the file has the setting."""
    for path, names in NESTED.items():
        for text, name in names.items():
            if name == flag.name:
                for part in reversed(path.split()):
                    text = f"{part}: {{{text}}}"
                return f"`{text}`"
    return f"`{flag.name}`" if flag.yaml else ""


def row(flag: Flag) -> str:
    default = f"`{cell(flag.default)}`" if flag.default else ""
    names = f"`--{flag.name}`" + (f", `--{flag.old}`" if flag.old else "")
    text = cell(flag.help) + (f" Gate: `{flag.gate}`." if flag.gate else "")
    return f"| {names} | {default} | {key(flag)} | {text} | {cell(state(flag))} |\n"


def page() -> str:
    parts = [INTRO]
    for section, flags in SECTIONS:
        parts.append(f"\n## {section}\n\n| flag | default | key in the file | what it is | effect here |\n")
        parts.append("|---|---|---|---|---|\n")
        parts.extend(row(flag) for flag in flags)
    gates = ", ".join(f"`{name}` ({str(value).lower()})" for name, value in GATES.items())
    parts.append(f"\nFeature gates and their defaults: {gates}.\n")
    ignored = ", ".join(f"`--{name}`" for name in IGNORED)
    parts.append(f"\nIgnored without a word, as by etcd: {ignored}.\n")
    counts = {kind: sum(flag.state == kind for flag in FLAGS.values()) for kind in (NONE, REFUSED)}
    total = len(FLAGS)
    parts.append(
        f"\nOf {total} settings ({len(OLD_NAMES)} more are older spellings), {total - counts[NONE] - counts[REFUSED]} "
        f"have their effect, {counts[NONE]} have none, and {counts[REFUSED]} are refused.\n"
    )
    return "".join(parts)


def main() -> int:
    text = page()
    if "--check" in sys.argv[1:]:
        if not PAGE.exists() or PAGE.read_text() != text:
            print(f"{PAGE.name} is out of date: run python tools/gen_config_doc.py", file=sys.stderr)
            return 1
        return 0
    PAGE.write_text(text)
    return 0


if __name__ == "__main__":
    raise SystemExit(main())
