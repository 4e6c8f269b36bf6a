"""The output that the commands have in common."""

import json
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

from cryptography import x509

from quorate.cli.framework.terminal import clean, columns


class Row(NamedTuple):
    """A file or a folder, what happened to it, and the certificate whose expiry is shown."""

    status: str
    path: Path
    cert: x509.Certificate

    def as_json(self) -> dict[str, str]:
        return {"path": str(self.path), "status": self.status, "expires": expiry_time(self.cert)}


def expiry_date(cert: x509.Certificate) -> str:
    return f"{cert.not_valid_after_utc:%Y-%m-%d}"


def expiry_time(cert: x509.Certificate) -> str:
    return f"{cert.not_valid_after_utc:%Y-%m-%dT%H:%M:%SZ}"


def text_report(table: Sequence[Sequence[str]], warnings: Iterable[str], advice: str = "") -> str:
    """Return a table, the warnings and the next steps, as paragraphs."""
    shown = columns([[clean(cell) for cell in row] for row in table], "<" * len(table[0])) if table else ""
    notes = "".join(f"Warning: {clean(each)}\n" for each in dict.fromkeys(warnings))
    return "\n".join(filter(None, (shown, notes, advice)))


def json_report(fields: Mapping[str, object], warnings: Iterable[str]) -> str:
    return json.dumps({**fields, "warnings": list(dict.fromkeys(warnings))}) + "\n"


def rows_report(rows: Sequence[Row], warnings: Iterable[str], advice: str, wants_json: bool) -> str:
    if wants_json:
        return json_report({"certificates": [row.as_json() for row in rows]}, warnings)
    return text_report(
        [(row.status, str(row.path), f"until {expiry_date(row.cert)}") for row in rows], warnings, advice
    )
