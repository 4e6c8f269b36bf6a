"""Commands whose output goes to a full disk, or to a pipe without a reader."""

import os
import shlex
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from quorate.client import BlockingClient
from tests.e2e.backup.harness import QUORATE, quorate, succeeds
from tests.support.oracle import environment, running

pytestmark = [
    pytest.mark.process,
    pytest.mark.tier("ci"),
    pytest.mark.skipif(not os.path.exists("/dev/full"), reason="needs /dev/full"),
]

LOST = "cannot write to standard output, so the output is incomplete: no space left on device"


@pytest.fixture(scope="module")
def cluster() -> Iterator[tuple[str, BlockingClient]]:
    with running("quorate") as member, BlockingClient(member.endpoint, timeout_s=30) as client:
        yield f"--endpoints={member.endpoint}", client


@pytest.fixture(params=["undo", "import"])
def change(request: pytest.FixtureRequest, cluster, tmp_path: Path) -> list[str]:
    """A command that changes the value of /k from "before" to "after"."""
    endpoints, client = cluster
    revision = client.put("/k", "after").header.revision
    client.put("/k", "before")
    (tmp_path / "keys.yaml").write_text("/k: after\n")
    words = ["undo", "/k", f"--revision={revision}"] if request.param == "undo" else ["import", f"{tmp_path}/keys.yaml"]
    return [*words, endpoints, "--command-timeout=30s", "--yes"]


def redirected(words: list[str], redirection: str, stdout: int = subprocess.PIPE) -> subprocess.CompletedProcess[str]:
    command = ["sh", "-c", f'exec "$@" {redirection}', "sh", *QUORATE, *words]
    return subprocess.run(
        command, stdout=stdout, stderr=subprocess.PIPE, text=True, env=environment(), timeout=60, check=False
    )


@pytest.mark.parametrize("redirection", [">/dev/full", "2>/dev/full"])
def test_nothing_is_written_if_the_plan_or_the_revert_command_is_lost(cluster, change, redirection: str) -> None:
    done = redirected(change, redirection)
    assert (done.returncode, cluster[1].get("/k").value) == (1, b"before")
    assert "nothing was changed" in (done.stdout + done.stderr).lower()


def test_revert_command_is_on_stderr_if_stdout_has_no_reader(cluster, change) -> None:
    reader, writer = os.pipe()
    os.close(reader)
    done = redirected([*change, "-w", "json"], "", writer)
    os.close(writer)
    assert cluster[1].get("/k").value == b"after"
    (line,) = done.stderr.splitlines()
    succeeds(*shlex.split(line.partition("To revert: quorate")[2]), "--yes")
    assert cluster[1].get("/k").value == b"before"


def test_early_revert_command_has_the_final_flags_if_undo_recreates_a_leased_key(cluster) -> None:
    endpoints, client = cluster
    client.put("/lock", "x", lease=client.lease_grant(600).ID)
    client.delete("/lock")
    done = quorate("undo", "--before-delete=/lock", endpoints, "--yes")
    assert "--include-leased" in done.stderr
    final = [word for word in done.stdout.splitlines()[-1].split() if not word.startswith("--only-revisions=")]
    assert done.stderr.endswith(f"To revert: {' '.join(final)}\n")


@pytest.mark.parametrize(
    "words",
    [
        "du",
        "top",
        "undo --help",
        "undo /k --revision=1 --diff",
        "ctl get /k",
        "ctl del /k --prev-kv",
        "ctl watch /k --rev=1",
    ],
)
def test_lost_output_is_an_error(cluster, words: str) -> None:
    endpoints, client = cluster
    client.put("/k", "v")
    done = redirected([*words.split(), endpoints], ">/dev/full")
    assert (done.returncode, done.stderr.lower()) == (1, f"error: {LOST}\n")
