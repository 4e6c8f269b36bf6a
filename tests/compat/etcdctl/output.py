"""Normalizes the output of etcdctl, so that runs against different servers can be compared."""

import json
import re
from dataclasses import dataclass, field

from tests.support.oracle import Member

ID = re.compile(r"\b([0-9a-f]{12,16}|\d{17,20})\b")  # hexadecimal or decimal


@dataclass
class Outcome:
    """The output and exit code of one command."""

    stdout: str
    stderr: str
    code: int


@dataclass
class Normalizer:
    """Masks the server-specific values in one server's output. IDs are numbered in order of appearance."""

    member: Member
    ids: dict[str, str] = field(default_factory=dict)

    def normalize(self, text: str) -> str:
        """Mask IDs, terms, times, ports, directories, sizes and versions."""
        text = re.sub(r"\b\d+(\.\d+)?(µs|ms|s)\b", "TIME", text)
        text = text.replace(self.member.endpoint, "ENDPOINT")
        text = re.sub(rf"\b{self.member.peer_port}\b", "PEERPORT", text)
        text = text.replace(self.member.owned, "FOLDER")
        text = re.sub(r'("raft_term"|"raftTerm"|"RaftTerm") ?: ?\d+', r"\1:TERM", text)
        text = re.sub(r'("raftIndex"|"raftAppliedIndex"|"RaftIndex"|"RaftAppliedIndex") ?: ?\d+', r"\1:INDEX", text)
        text = re.sub(r'("dbSize"|"dbSizeInUse"|"DBSize"|"DBSizeInUse") ?: ?\d+', r"\1:SIZE", text)
        text = re.sub(r"\b3\.\d+\.\d+\b", "VERSION", text)
        text = re.sub(r'"ts":"[^"]*"', '"ts":"TS"', text)
        text = re.sub(r"0xc[0-9a-f]+", "POINTER", text)
        return ID.sub(self._id, text)

    def _id(self, match: re.Match[str]) -> str:
        word = match.group(0)
        # Look up both notations, because the same ID is hexadecimal in some output formats and decimal in others.
        for known in (word, _as_decimal(word)):
            if known in self.ids:
                return self.ids[known]
        name = f"ID{len(set(self.ids.values()))}"
        self.ids[word] = self.ids[_as_decimal(word)] = name
        return name


def as_printed_by_3_5(text: str) -> str:
    """Convert tables, alarms, watch JSON and `snapshot save` output from the format of 3.7 to that of 3.5."""
    text = re.sub(r"^Server version .*\n", "", text, flags=re.MULTILINE)
    text = text.translate(str.maketrans("┌┬┐├┼┤└┴┘│─", "+++++++++|-"))
    return (
        re.sub(r" +alarm:(\w+) *", r" alarm:\1", text)
        .replace(',"CancelReason":""', "")
        .replace('"Events":[]', '"Events":null')
    )


def without_widths(text: str) -> str:
    """Collapse table padding, because column widths depend on the lengths of random IDs."""
    return re.sub("([-─ ])+", r"\1", text)


def _as_decimal(word: str) -> str:
    """Convert a hexadecimal ID to decimal. A number of more than 16 digits is already decimal."""
    if word.isdigit() and len(word) > 16:
        return word
    try:
        return str(int(word, 16))
    except ValueError:
        return word


def normalize_log_line(text: str) -> str:
    """Return a line of the client's JSON log, with times, pointers and local addresses masked."""
    fields = {**json.loads(text), "ts": "TS"}
    fields["caller"] = re.sub(r"@v[\d.]+", "", fields["caller"])
    # The details of a DeadlineExceeded error are not compared, because they depend on timing.
    if "DeadlineExceeded" in fields.get("error", ""):
        fields["error"] = fields["peer"] = ""
    return re.sub(r"0x[0-9a-f]{8,}", "POINTER", re.sub(r"LocalAddr: '[^']*'", "LocalAddr", json.dumps(fields)))
