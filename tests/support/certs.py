"""Runs `quorate certs` in the test's process."""

from collections.abc import Sequence
from pathlib import Path

from cryptography import x509

from quorate.cli.certs.command import ROOT
from quorate.cli.certs.options import Options, options_of
from quorate.cli.framework.program import Context
from tests.support.in_process import quorate


def parse(words: Sequence[str]) -> Options:
    context = Context([ROOT])
    context.parse(words)
    return options_of(context)


def certs(*words: str) -> str:
    """Run the command, which must succeed, and return its output."""
    done = quorate("certs", *words)
    assert done.returncode == 0, done.stderr
    return done.stdout


def refusal(*words: str) -> str:
    """Run the command, which must fail and change nothing below the current directory, and return its error."""
    before = contents()
    done = quorate("certs", *words)
    assert (done.returncode, contents()) == (1, before), done.stdout
    return done.stderr


def contents() -> dict[Path, bytes]:
    return {path: path.read_bytes() for path in Path().rglob("*") if path.is_file()}


def load(path: str | Path) -> x509.Certificate:
    return x509.load_pem_x509_certificate(Path(path).read_bytes())
