"""Tests the documentation of the Python API.

Its examples must run, print the documented output and pass mypy. The API reference must be up to date.
"""

import re
import subprocess
import sys
from pathlib import Path

import pytest
import trustme

from quorate.runtime.tls.info import TlsInfo
from quorate.testing import EmbeddedMember
from tests.e2e.docs.blocks import Block, blocks
from tests.support.oracle import ROOT, environment

pytest_plugins = ["pytester"]

DOCUMENTED_ENDPOINT = "127.0.0.1:2379"
EXAMPLES = [block for page in sorted(ROOT.glob("docs/python/*.md")) for block in blocks(f"python/{page.name}")]
SCRIPTS = [block for block in EXAMPLES if "def test_" not in block.text and "TlsOptions" not in block.text]
TESTS = [block for block in EXAMPLES if "def test_" in block.text]
TLS = [block for block in EXAMPLES if "TlsOptions" in block.text]


def name(block: Block) -> str:
    return f"{block.page}-{block.name}"


def check_output(block: Block, endpoint: str, folder: Path) -> None:
    """Run an example as a program. It must print what the page says, and nothing on stderr, not even at its exit."""
    text = block.text.replace(DOCUMENTED_ENDPOINT, endpoint).replace("port=2379", f"port={endpoint.partition(':')[2]}")
    command = [sys.executable, "-c", text]
    done = subprocess.run(command, cwd=folder, env=environment(), capture_output=True, text=True, check=False)
    assert (done.stderr, done.returncode, done.stdout.splitlines()) == ("", 0, block.prints)


@pytest.mark.tier("ci")
def test_the_api_reference_is_current() -> None:
    subprocess.run([sys.executable, "tools/gen_client_doc.py", "--check"], cwd=ROOT, check=True)


def test_the_api_reference_covers_the_public_client_and_testing_api() -> None:
    page = (ROOT / "docs/reference/client-api.md").read_text()
    listing = (ROOT / "tests/compat/released/surface.txt").read_text()
    names = re.findall(r"^quorate\.(?:client|testing)\.(?!Blocking)([\w.]+): ", listing, re.MULTILINE)
    assert len(names) > 100
    assert [each for each in names if f"# {each}\n" not in page] == []


def test_examples_are_found_in_the_pages() -> None:
    assert len(SCRIPTS) > 12
    assert len(TESTS) == len(TLS) == 1


@pytest.mark.parametrize("block", SCRIPTS, ids=name)
def test_example_prints_its_documented_output(block: Block, tmp_path: Path) -> None:
    with EmbeddedMember() as etcd:
        check_output(block, etcd.endpoint, tmp_path)


@pytest.mark.parametrize("block", TLS, ids=name)
def test_tls_example_prints_its_documented_output(block: Block, tmp_path: Path) -> None:
    ca = trustme.CA()
    ca.cert_pem.write_to_path(tmp_path / "ca.pem")
    for issued, file in ((ca.issue_cert("127.0.0.1"), "server"), (ca.issue_cert("me@example.org"), "client")):
        issued.private_key_pem.write_to_path(tmp_path / f"{file}-key.pem")
        issued.cert_chain_pems[0].write_to_path(tmp_path / f"{file}.pem")
    tls = TlsInfo(
        cert_file=f"{tmp_path}/server.pem",
        key_file=f"{tmp_path}/server-key.pem",
        trusted_ca_file=f"{tmp_path}/ca.pem",
        client_cert_auth=True,
    )
    with EmbeddedMember(client_tls=tls) as etcd:
        check_output(block, etcd.endpoint, tmp_path)


@pytest.mark.parametrize("block", TESTS, ids=name)
def test_pytest_fixture_example_passes(block: Block, pytester: pytest.Pytester, caplog) -> None:
    pytester.makepyfile(block.text)
    done = pytester.runpytest_inprocess("-p", "quorate.testing.fixtures", "-p", "no:cacheprovider")
    done.assert_outcomes(passed=block.text.count("def test_"))
    assert not caplog.messages


@pytest.mark.tier("release")
def test_all_examples_pass_strict_mypy(tmp_path: Path) -> None:
    for number, block in enumerate(EXAMPLES):
        (tmp_path / f"block_{number}.py").write_text(block.text)
    # Make mypy report errors only in the examples and not in Quorate's source, as it does for an installed package.
    config = tmp_path / "mypy.ini"
    config.write_text("[mypy]\nstrict = True\n[mypy-quorate.*]\nignore_errors = True\n")
    done = subprocess.run(
        [sys.executable, "-m", "mypy", f"--config-file={config}", f"--cache-dir={tmp_path}/cache", str(tmp_path)],
        capture_output=True,
        text=True,
        check=False,
        env={"MYPYPATH": str(ROOT / "src")},
    )
    assert done.returncode == 0, done.stdout + done.stderr
