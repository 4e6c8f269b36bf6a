"""Helpers for the tests of `quorate export` and `quorate import`."""

import random
import shlex
from pathlib import Path

from quorate.ops.keys import map_writer
from quorate.ops.keys.map_writer import END_MARKER
from tests.e2e.backup.harness import quorate
from tests.support import in_process
from tests.support.oracle import Member

HEADER = map_writer.header(b"/a/", True)
WORDS = ["no", "Y", "010", "1.10", "~", "<<", "=", "null", "1e3", "0x1f", "1:20", "2026-01-02", ".inf", "---", "..."]
PIECES = [
    *(word.encode() for word in [*WORDS, HEADER, END_MARKER, *"é\x85\xa0\u2028\ufeff\uffff😀"]),
    *(bytes([byte]) for byte in b"\n\n\n\n\n\n    \t\t\r\0\x1b\x7f\xff\"'\\#:-?|>&*!%@,[]{}aaab/"),
    *(b": ", b" #", b"\r\n", b"\n\n", b"k" * 500),
]


def random_bytes(rng: random.Random) -> bytes:
    if rng.random() < 0.1:
        return rng.randbytes(rng.choice([1, 2, 57, 58, 800]))
    return b"".join(rng.choices(PIECES, k=rng.choice([0, 1, 2, 3, 5, 9])))


def load(member: Member, *words: object) -> tuple[object, ...]:
    return "import", f"--endpoints={member.endpoint}", "--command-timeout=30s", *words


def export(member: Member, file: Path, *words: str) -> None:
    """Export with the etcdctl of the member's kind."""
    etcdctl = in_process.etcdctl if member.kind == "quorate" else Member.etcdctl
    file.write_text(etcdctl(member, "get", "--prefix", "-w", "json", *words).stdout)


def revert(output: str, *words: str, status: int = 0) -> str:
    """Run the command on the last line of an output, and return its own output."""
    done = quorate(*shlex.split(output.splitlines()[-1])[1:], "--yes", *words)
    assert done.returncode == status, done.stderr
    return done.stdout
