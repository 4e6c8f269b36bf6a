"""Tests the subcommands of `quorate` against a member started with `quorate server`.

Some tests run the subcommand as a separate process, and others run it inside the test process.
"""

import json
import shutil
import signal
import subprocess
import sys
import urllib.request
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from pathlib import Path

import psutil
import pytest
from cryptography import x509

from quorate.client import BlockingClient, TlsOptions
from tests.e2e.cli.commands import QUORATE, output, run
from tests.support import in_process
from tests.support.internal_errors import LogCheck, checked_log
from tests.support.oracle import LONG_TIMEOUT_FLAGS, QUORATE_ETCDCTL, QUORATE_ETCDUTL, environment
from tests.support.ports import free_port
from tests.support.waiting import until

pytestmark = [pytest.mark.process, pytest.mark.tier("ci")]

STANDALONE = {"server": (sys.executable, "-m", "quorate.cli.etcd"), "ctl": QUORATE_ETCDCTL, "utl": QUORATE_ETCDUTL}

RunInProcess = Callable[..., tuple[int, str, str]]


@pytest.fixture
def run_in_process(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> RunInProcess:
    """A function that runs `quorate` in `tmp_path` without a new process, and returns status, stdout and stderr."""
    monkeypatch.chdir(tmp_path)

    def run_quorate(*words: str, env: dict[str, str] | None = None) -> tuple[int, str, str]:
        done = in_process.quorate(*words, env=env)
        return done.returncode, done.stdout, done.stderr

    return run_quorate


def stdout_of(result: tuple[int, str, str]) -> str:
    """Return the stdout of a command that must have succeeded."""
    status, stdout, stderr = result
    assert status == 0, stderr
    return stdout


@contextmanager
def started(*command: str) -> Iterator[subprocess.Popen[str]]:
    with (
        checked_log("quorate") as log,
        subprocess.Popen(command, env=environment(), stdout=subprocess.PIPE, stderr=log, text=True) as process,
    ):
        try:
            yield process
        finally:
            process.kill()


def first_line(process: subprocess.Popen[str]) -> str:
    assert process.stdout is not None
    return process.stdout.readline()


@contextmanager
def server(folder: Path, url: str, *flags: str, launcher: tuple[str, ...] = ()) -> Iterator[subprocess.Popen[str]]:
    peer, log = f"http://127.0.0.1:{free_port()}", folder / "log"
    log.touch()
    urls = [f"--listen-client-urls={url}", f"--advertise-client-urls={url}", f"--listen-peer-urls={peer}"]
    urls += [f"--initial-advertise-peer-urls={peer}", f"--initial-cluster=default={peer}"]
    files = [f"--data-dir={folder / 'data'}", f"--log-outputs={log}"]
    with closing(LogCheck("the member", log)), started(*launcher, *QUORATE, "server", *urls, *files, *flags) as process:
        until(lambda: "ready to serve client requests" in log.read_text(), 60, log.read_text)
        yield process


@pytest.fixture(scope="module")
def url(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    url = f"http://127.0.0.1:{free_port()}"
    with server(tmp_path_factory.mktemp("member"), url), BlockingClient(url, timeout_s=30) as client:
        client.put("/app/key", "value")
        yield url


@pytest.mark.parametrize(
    "line",
    ["server --help", "server --nope", "server gateway --help", "ctl --help", "ctl get", "ctl ver", "utl", "utl nope"],
)
def test_server_ctl_and_utl_print_the_same_as_etcd_etcdctl_and_etcdutl(line: str) -> None:
    name, *words = line.split()
    assert run(*QUORATE, name, *words) == run(*STANDALONE[name], *words)


def test_ctl_reads_stdin_and_accepts_flags_before_and_after_its_name(url: str) -> None:
    assert output(f"--endpoints={url}", "ctl", "put", *LONG_TIMEOUT_FLAGS, "piped", stdin="from stdin") == "OK\n"
    assert output("ctl", *LONG_TIMEOUT_FLAGS, "--endpoints", url, "get", "--", "piped") == "piped\nfrom stdin\n"


def test_sigint_terminates_ctl_watch(url: str) -> None:
    with started(*QUORATE, "ctl", f"--endpoints={url}", *LONG_TIMEOUT_FLAGS, "watch", "/app/key", "--rev=1") as watch:
        assert first_line(watch) == "PUT\n"
        watch.send_signal(signal.SIGINT)
        assert watch.wait(30) == -signal.SIGINT


def test_server_reports_etcd_as_program_name_and_stops_on_sigterm(tmp_path: Path) -> None:
    url = f"http://127.0.0.1:{free_port()}"
    with server(tmp_path, url) as process:
        with urllib.request.urlopen(f"{url}/debug/vars", timeout=30) as response:
            assert json.load(response)["cmdline"][:2] == ["etcd", f"--listen-client-urls={url}"]
        process.terminate()
        assert process.wait(30) == -signal.SIGTERM


def test_server_as_pid_1_exits_with_status_0_on_sigterm(tmp_path: Path) -> None:
    launcher = ("unshare", "--user", "--pid", "--fork", "--kill-child")
    if not shutil.which("unshare") or run(*launcher, "true")[0]:
        pytest.skip("no PID namespaces here")
    with server(tmp_path, f"http://127.0.0.1:{free_port()}", launcher=launcher) as process:
        (child,) = psutil.Process(process.pid).children()
        child.terminate()
        assert process.wait(30) == 0


def test_connection_settings_work_as_flags_and_as_environment_variables(url: str, run_in_process: RunInProcess) -> None:
    expected = run(*QUORATE, f"--endpoints={url}", *LONG_TIMEOUT_FLAGS, "history", "/app/key", "-w", "json")[1]
    found = [
        stdout_of(run_in_process("--endpoints", url, *LONG_TIMEOUT_FLAGS, "-w", "json", "history", "/app/key")),
        stdout_of(run_in_process("history", "/app/key", "--endpoints", url, *LONG_TIMEOUT_FLAGS, "-w", "json")),
        stdout_of(
            run_in_process(
                "history", "/app/key", *LONG_TIMEOUT_FLAGS, env={"ETCDCTL_ENDPOINTS": url, "ETCDCTL_WRITE_OUT": "json"}
            )
        ),
    ]
    assert [json.loads(each)["key"] for each in found] == 3 * [json.loads(expected)["key"]]


def test_flag_overrides_environment_variable_except_in_ctl(url: str, run_in_process: RunInProcess) -> None:
    env = {"ETCDCTL_ENDPOINTS": f"127.0.0.1:{free_port()}"}
    assert "put" in stdout_of(run_in_process("history", "/app/key", f"--endpoints={url}", *LONG_TIMEOUT_FLAGS, env=env))
    status, _, stderr = run(*QUORATE, "ctl", "get", "/app/key", f"--endpoints={url}", env=env)
    assert (status, "conflicting environment variable" in stderr) == (1, True)


@pytest.mark.parametrize(
    ("line", "error"),
    [
        ("doctor quota", "doctor accepts no arguments"),
        ("console 127.0.0.1:1", "console accepts no arguments"),
        ("du -w table", "use simple or json"),
        ("completion", "expected one of bash, zsh, fish, powershell"),
        ("completion tcsh", "expected one of bash, zsh, fish, powershell"),
        ("certs", "give at least one NAME"),
        ("certs --dir= m1", "--dir is empty"),
        ("certs --client-only", "give at least one NAME"),
        ("certs --client-only app", "pki has no CA"),
        ("certs --client-only app=host", "has no host names"),
    ],
)
def test_invalid_arguments_fail_with_explanation_and_create_no_files(
    line: str, error: str, url: str, tmp_path: Path, run_in_process: RunInProcess
) -> None:
    status, stdout, stderr = run_in_process(*line.split(), env={"ETCDCTL_ENDPOINTS": url})
    assert status != 0
    assert error in stderr
    assert (stdout, list(tmp_path.iterdir())) == ("", [])


@pytest.mark.parametrize("line", ["doctor", "du", "history key", "benchmark put"])
def test_error_names_the_unreachable_endpoint(line: str) -> None:
    endpoint = f"127.0.0.1:{free_port()}"
    status, _, stderr = run(*QUORATE, *line.split(), f"--endpoints={endpoint}", "--command-timeout=200ms")
    assert status != 0
    assert endpoint in stderr


def test_certs_client_only_creates_no_server_or_peer_certificate(tmp_path: Path, run_in_process: RunInProcess) -> None:
    stdout_of(run_in_process("certs", "etcd1"))
    for status in ("new", "renewed"):
        assert f"app, {status}" in stdout_of(run_in_process("certs", "--client-only", "app"))
    assert sorted(path.name for path in (tmp_path / "pki/app").iterdir()) == ["ca.pem", "client-key.pem", "client.pem"]
    certificate = x509.load_pem_x509_certificate((tmp_path / "pki/app/client.pem").read_bytes())
    assert certificate.subject.rfc4514_string() == "CN=app"
    assert "holds a member's certificates" in run_in_process("certs", "--client-only", "etcd1")[2]


@pytest.mark.parametrize("layout", ["separate", "kubeadm"])
def test_certs_gives_an_application_no_key_of_a_member(
    tmp_path: Path, run_in_process: RunInProcess, layout: str
) -> None:
    def files() -> dict[Path, bytes]:
        return {path: path.read_bytes() for path in tmp_path.glob("pki/*/*")}

    stdout_of(run_in_process("certs", f"--layout={layout}", "--client-cn=root", "etcd1"))
    stdout_of(run_in_process("certs", "--client-only", "app"))
    next(tmp_path.glob("pki/etcd1/peer.[cp]*")).unlink()  # its key stays
    before = files()
    for words in ("--client-cn=root etcd1 app", "app=192.0.2.1", "--layout=cfssl app"):
        status, _, stderr = run_in_process("certs", *words.split())
        assert (status, "with --client-only app" in stderr) == (1, True)
    assert "holds a member's certificates" in run_in_process("certs", "--client-only", "etcd1")[2]
    assert files() == before
    assert "etcd1, renewed" in stdout_of(run_in_process("certs", "etcd1"))


def test_certs_gives_an_application_the_user_of_a_member_only_on_request(run_in_process: RunInProcess) -> None:
    stdout_of(run_in_process("certs", "etcd1"))
    assert "'client' is the user of the member etcd1" in run_in_process("certs", "--client-only", "client")[2]
    stdout_of(run_in_process("certs", "--client-only", "--client-cn=client", "client"))
    stdout_of(run_in_process("certs", "--client-cn=root", "etcd1"))
    stdout_of(run_in_process("certs", "--client-only", "root", "client"))


def test_du_adds_up_keys_outside_the_listed_prefixes(url: str, run_in_process: RunInProcess) -> None:
    with BlockingClient(url, timeout_s=30) as client:
        client.put("filler", "x" * 100_000)
    shown = stdout_of(run_in_process("du", f"--endpoints={url}", *LONG_TIMEOUT_FLAGS))
    rows, keys = [table.splitlines() for table in shown.split("\n\n")]
    assert rows[-2].split()[:2] == ["100", "kB"]
    assert rows[-2].endswith("(other keys)")
    assert keys[:3] == ["Largest of the other keys:", "  SIZE  KEY", "100 kB  filler"]


def test_doctor_du_and_top_print_json(url: str) -> None:
    flags = [f"--endpoints={url}", *LONG_TIMEOUT_FLAGS, "-w", "json"]
    assert json.loads(run(*QUORATE, "doctor", *flags)[1])["members"] == 1
    assert json.loads(output("du", "/app/", *flags))["keys"] == 1
    with started(*QUORATE, "top", "--interval=100ms", *flags) as top:
        assert "members" in json.loads(first_line(top))


def test_the_console_prints_its_address_as_json(url: str) -> None:
    port = free_port()
    flags = [f"--endpoints={url}", f"--listen=127.0.0.1:{port}", "--no-browser", "-w", "json"]
    with started(*QUORATE, "console", *flags) as console:
        assert json.loads(first_line(console))["address"].startswith(f"http://127.0.0.1:{port}/?token=")


def test_certs_prints_json(tmp_path: Path) -> None:
    first = json.loads(output("-w", "json", "certs", "m1=192.0.2.1", cwd=tmp_path))
    assert [(ca["path"], ca["status"]) for ca in first["cas"]] == [
        ("pki/ca/ca.pem", "new"),
        ("pki/ca/peer-ca.pem", "new"),
    ]
    second = json.loads(output("certs", "m1=", "--write-out=json", cwd=tmp_path))
    (member,) = second["members"]
    assert (member["name"], member["path"], member["status"]) == ("m1", "pki/m1", "renewed")
    assert second["warnings"] == ["m1 is no longer valid for 192.0.2.1"]


def test_benchmark_prints_one_json_object(url: str) -> None:
    env = {"ETCDCTL_ENDPOINTS": url}
    result = json.loads(output("-w", "json", "benchmark", "put", "--total=20", "--check-hashkv", "--sample", env=env))
    (report,) = result["reports"]
    assert (result["benchmark"], report["succeeded"], report["errors"]) == ("put", 20, {})
    assert 0 < report["latency_seconds"]["min"] <= report["latency_seconds"]["p50"] <= report["latency_seconds"]["max"]
    assert sum(sample["succeeded"] for sample in report["samples"]) == 20
    assert result["hashkv"]["db_size"] > 0
    mixed = json.loads(output("benchmark", "txn-mixed", "k", "--total=20", "-w", "json", env=env))
    assert [each["operation"] for each in mixed["reports"]] == ["txn-mixed-read", "txn-mixed-write"]
    assert run(*QUORATE, "benchmark", "put", "-w", "table", env=env)[0] == 4


def test_benchmark_applies_a_given_command_timeout(url: str) -> None:
    text = output("benchmark", "put", "--total=2", f"--endpoints={url}", "--command-timeout=1ns")
    assert "[2]\tcontext deadline exceeded" in text


def test_benchmark_connects_with_tls_and_password(tmp_path: Path, run_in_process: RunInProcess) -> None:
    stdout_of(run_in_process("certs", "m1"))
    url, pki = f"https://127.0.0.1:{free_port()}", tmp_path / "pki/m1"
    flags = [f"--cert-file={pki}/server.pem", f"--key-file={pki}/server-key.pem", "--bcrypt-cost=4"]
    with server(tmp_path, url, *flags):
        with BlockingClient(url, tls=TlsOptions(f"{pki}/ca.pem"), timeout_s=30) as client:
            client.user_add("root", "secret")
            client.user_grant_role("root", "root")
            client.auth_enable()
        env = {"ETCDCTL_CACERT": f"{pki}/ca.pem", "ETCDCTL_PASSWORD": "secret"}
        text = output("--endpoints", url, "benchmark", "--user=root", "put", "--total=5", "-w", "json", env=env)
        assert json.loads(text)["reports"][0]["succeeded"] == 5


def test_the_standalone_benchmark_ignores_the_environment(url: str) -> None:
    command = [sys.executable, "-m", "quorate.cli.benchmark.main", "put", "--total=1", f"--endpoints={url}"]
    status, stdout, stderr = run(*command, env={"ETCDCTL_WRITE_OUT": "json", "ETCDCTL_ENDPOINTS": "other:1"})
    assert (status, stdout[:10], stderr) == (0, "\nSummary:\n", "")
