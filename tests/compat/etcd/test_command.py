"""When `etcd` exits without starting a member, its stdout, stderr and exit status match upstream's."""

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.compat.etcd.commands import failure, lines, run
from tests.support.oracle import ROOT, quorate_command, upstream_binary

URLS = ["--listen-peer-urls=http://127.0.0.1:1", "--listen-client-urls=http://127.0.0.1:1"]
ADVERTISED = ["--advertise-client-urls=http://127.0.0.1:1", "--initial-advertise-peer-urls=http://127.0.0.1:1"]


# Command lines that both upstream and Quorate reject.
REFUSED = [
    ["--nosuch"],
    ["--election-timeout=abc"],
    ["--pre-vote=maybe"],
    ["--max-wals=-1"],
    ["--listen-peer-urls=http://127.0.0.1:1/x"],
    ["--listen-peer-urls=127.0.0.1:1"],
    ["--listen-peer-urls=http://127.0.0.1"],
    ["--listen-peer-urls=ftp://127.0.0.1:1"],
    ["--listen-peer-urls=http://[::1:2380"],
    ["--listen-peer-urls=http://127.0.0.1:b"],
    ["--initial-cluster-state=foo"],
    ["--log-level=foo"],
    ["--logger=foo"],
    ["--logger=capnslog"],
    ["--listen-client-urls=http://127.0.0.1:1"],
    ["--listen-client-urls="],
    ["--listen-peer-urls=http://foo:1"],
    ["--listen-metrics-urls=http://foo:1"],
    ["--initial-advertise-peer-urls=http://:2380"],
    ["--heartbeat-interval=0"],
    ["--election-timeout=0"],
    ["--election-timeout=100"],
    ["--election-timeout=60000"],
    ["--auto-compaction-mode=foo"],
    ["--log-outputs=default,stderr"],
    ["--enable-log-rotation"],
    ["--enable-log-rotation", "--log-outputs=a,b"],
    ["--config-file=/nonexistent/file"],
    ["--cors=http://foo"],
    ["--grpc-keepalive-timeout=5"],
]


@pytest.mark.tier("ci")
@pytest.mark.parametrize("words", REFUSED, ids=" ".join)
def test_invalid_flags_fail_as_in_upstream(words: list[str], tmp_path: Path) -> None:
    quorate = failure(run(quorate_command(), words, tmp_path))
    assert quorate[0] in (1, 2)
    assert quorate == failure(run([upstream_binary("etcd")], words, tmp_path))


ENVIRONMENTS = [
    ({"ETCD_ELECTION_TIMEOUT": "abc"}, []),
    ({"ETCD_NAME": "a"}, ["--name=b"]),
    ({"ETCD_NAME": ""}, ["--name=b"]),
    ({"ETCD_CONFIG_FILE": "/nonexistent/file", "ETCD_NAME": "x"}, ["--name=y"]),
    ({"ETCD_LISTEN_CLIENT_URLS": "http://127.0.0.1:1"}, []),
    ({"ETCD_HEARTBEAT_INTERVAL": "0"}, []),
]


@pytest.mark.tier("ci")
@pytest.mark.parametrize(("env", "words"), ENVIRONMENTS)
def test_invalid_environment_variables_fail_as_in_upstream(
    env: dict[str, str], words: list[str], tmp_path: Path
) -> None:
    quorate = failure(run(quorate_command(), words, tmp_path, env))
    assert quorate == failure(run([upstream_binary("etcd")], words, tmp_path, env))


@pytest.mark.tier("ci")
def test_flag_validation_added_in_3_6_has_upstream_messages(tmp_path: Path) -> None:
    cases = [
        (["word"], '"word" is not a valid flag'),
        (["--discovery-fallback=proxy", "--discovery-srv=example.org"],
         'v2 proxy is deprecated, and --discovery-fallback can\'t be configured as "proxy"'),
        (["--feature-gates=LeaseCheckpointPersist=true"],
         "enabling feature gate LeaseCheckpointPersist requires enabling feature gate LeaseCheckpoint"),
        (["--discovery-token=x"], "both --discovery-token and --discovery-endpoints must be set"),
        (["--tls-min-version=x"], 'unexpected TLS version "x" (must be one of: TLS1.2, TLS1.3)'),
        (["--tls-min-version=TLS1.3", "--tls-max-version=TLS1.2"],
         "min version (TLS1.3) is greater than max version (TLS1.2)"),
        (["--log-format=x"], "unknown log format: x, supported values json, console"),
        (["--compact-hash-check-time=0"], "--compact-hash-check-time must be >0 (set to 0s)"),
    ]  # fmt: skip
    for words, text in cases:
        done = run(quorate_command(), words, tmp_path)
        assert failure(done) == (1, [("warn", "failed to verify flags", text)]), words


@pytest.mark.parametrize(
    "words",
    [
        ["--proxy=on"],
    ],
)
def test_unsupported_v2_proxy_flag_fails_startup(words: list[str], tmp_path: Path) -> None:
    status, found = failure(run(quorate_command(), words, tmp_path))
    assert status == 1
    assert len(found) == 1
    assert found[0][:2] == ("warn", "failed to verify flags")  # type: ignore[index]
    assert "not supported" in str(found[0])
    assert list(tmp_path.iterdir()) == []


def test_obsolete_settings_are_accepted_with_warning(tmp_path: Path) -> None:
    # These variables are common in configurations for older etcd releases. The invalid election timeout makes the
    # process exit after it has logged the warnings.
    env = {
        "ETCD_ENABLE_V2": "true",
        # The fallback "proxy" is accepted here, because it is an error only if discovery is configured.
        "ETCD_DISCOVERY_FALLBACK": "proxy",
        "ETCD_PROXY": "off",
        "ETCD_PROXY_FAILURE_WAIT": "1000",
        "ETCD_PROXY_READ_TIMEOUT": "0",
        "ETCD_DEBUG": "true",
        "ETCD_LOG_PACKAGE_LEVELS": "etcdserver=WARNING",
        "ETCD_STRICT_RECONFIG_CHECK": "false",
        "ETCD_METRICS": "basic",
        "ETCD_ELECTION_TIMEOUT": "1",
    }
    done = run(quorate_command(), [], tmp_path, env)
    texts = [line["msg"] for line in lines(done.stderr) if line["level"] == "warn"]
    assert "--enable-v2 has no effect: the v2 API is not served" in texts
    assert "--proxy-failure-wait has no effect: the v2 proxy is not supported" in texts
    assert not [text for text in texts if str(text).startswith(("--proxy-read-timeout", "--proxy has"))]
    unknown = {line.get("environment-variable") for line in lines(done.stderr)}
    assert {"ETCD_DEBUG=true", "ETCD_LOG_PACKAGE_LEVELS=[redacted]"} <= unknown
    assert failure(done)[1][0][2].startswith("--election-timeout[1ms] should be")  # type: ignore[index]


@pytest.mark.parametrize("words", [["--discovery-password=hunter2"], ["--discovery-password", "hunter2"]])
def test_a_password_on_the_command_line_is_not_logged(words: list[str], tmp_path: Path) -> None:
    done = run(quorate_command(), [*words, "--election-timeout=1"], tmp_path)
    (args,) = [line["args"] for line in lines(done.stderr) if "args" in line]
    assert args[1:] == [*(word.replace("hunter2", "[redacted]") for word in words), "--election-timeout=1"]
    assert "hunter2" not in done.stderr


def test_version_output_has_upstream_format(tmp_path: Path) -> None:
    done = run(quorate_command(), ["--version"], tmp_path)
    assert done.returncode == 0
    assert done.stdout.splitlines()[0] == "etcd Version: 3.7.4"
    assert done.stdout.splitlines()[1].startswith("Quorate Version: ")


def test_help_prints_usage_to_stderr_and_flags_to_stdout(tmp_path: Path) -> None:
    done = run(quorate_command(), ["--help"], tmp_path)
    assert done.returncode == 0
    assert done.stderr.startswith("Usage:\n\n  etcd [flags]\n")
    assert "\nMember:\n  --name 'default'\n" in done.stdout


@pytest.mark.tier("ci")
def test_help_lists_same_subcommands_as_upstream(tmp_path: Path) -> None:
    quorate, upstream = (
        run(command, ["--help"], tmp_path).stderr for command in (quorate_command(), [upstream_binary("etcd")])
    )
    commands = [line for line in upstream.splitlines() if line.startswith("  etcd ")]
    assert "  etcd grpc-proxy" in commands
    assert [line for line in quorate.splitlines() if line.startswith("  etcd ")] == commands


def test_unknown_flag_prints_usage(tmp_path: Path) -> None:
    done = run(quorate_command(), ["--nosuch"], tmp_path)
    assert done.returncode == 2
    assert done.stdout == ""
    assert done.stderr.startswith("flag provided but not defined: -nosuch\nUsage:\n")


def test_every_log_line_is_json_even_without_locale(tmp_path: Path) -> None:
    done = run(
        quorate_command(),
        [*URLS, *ADVERTISED, "--name=ü", "--election-timeout=1"],
        tmp_path,
        {"LANG": "", "ETCD_X": "ü"},
    )
    found = [json.loads(line) for line in done.stderr.splitlines()]
    assert list(found[0])[:4] == ["level", "ts", "caller", "msg"]
    assert {"unrecognized environment variable", "Running: ", "failed to verify flags"} <= {
        line["msg"] for line in found
    }


def test_used_environment_variables_are_logged(tmp_path: Path) -> None:
    done = run(
        quorate_command(), [], tmp_path, {"ETCD_NAME": "x", "ETCD_ELECTION_TIMEOUT": "1", "ETCD_VERSION": "3.5.1"}
    )
    found = lines(done.stderr)
    assert found[0]["msg"] == "cannot set special environment variable"
    used = {line["variable-name"]: line["variable-value"] for line in found if "variable-name" in line}
    assert used == {"ETCD_NAME": "x", "ETCD_ELECTION_TIMEOUT": "1"}


def test_version_flag_imports_no_slow_modules() -> None:
    code = "import sys, quorate.cli.etcd.command as e; e.run(['etcd', '--version']); print(sorted(sys.modules))"
    env = {"PYTHONPATH": str(ROOT / "src"), "PATH": os.environ["PATH"]}
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True, env=env)
    for heavy in ("asyncio", "google", "yaml", "json", "quorate.server", "uvloop"):
        assert f"'{heavy}" not in done.stdout, heavy
