"""The flags, help and startup errors of `etcd grpc-proxy` match upstream's."""

import re

import pytest

from tests.e2e.proxy.commands import on_free_ports, run_etcd, without_log
from tests.support.ports import free_port

pytestmark = [pytest.mark.tier("ci"), pytest.mark.process]

COMMAND_LINES = [
    "grpc-proxy",
    "grpc-proxy --help",
    "grpc-proxy nope",
    "grpc-proxy start --resolver-prefix x",
    "grpc-proxy start --resolver-ttl 5",
    "grpc-proxy start --resolver-prefix x --resolver-ttl 5 --advertise-client-url=",
    "grpc-proxy start --auto-tls --self-signed-cert-validity 0",
    "grpc-proxy start --listen-addr 127.0.0.1:99999",
    "grpc-proxy start --listen-addr 192.0.2.1:1",
]


@pytest.mark.parametrize("args", COMMAND_LINES)
def test_output_and_exit_code_match_upstream(args: str) -> None:
    words = on_free_ports(args)
    upstream, quorate = (run_etcd(kind, *words) for kind in ("upstream", "quorate"))
    assert (quorate.returncode, quorate.stdout) == (upstream.returncode, upstream.stdout)
    assert without_log(quorate.stderr) == without_log(upstream.stderr)


@pytest.mark.parametrize("scheme", ["https", "HTTPS"])
def test_metrics_over_tls_need_a_certificate(scheme: str) -> None:
    args = f"grpc-proxy start --listen-addr 127.0.0.1:0 --metrics-addr {scheme}://127.0.0.1:{free_port()}"
    test_output_and_exit_code_match_upstream(args)


@pytest.mark.parametrize("flag", ["--nope", "-x", "--resolver-ttl=x", "--max-send-bytes", "--debug=maybe"])
def test_invalid_flag_errors_match_upstream(flag: str) -> None:
    upstream, quorate = (run_etcd(kind, "grpc-proxy", "start", flag) for kind in ("upstream", "quorate"))
    assert (quorate.returncode, quorate.stdout) == (upstream.returncode, upstream.stdout) == (1, "")
    assert quorate.stderr.splitlines()[0] == upstream.stderr.splitlines()[0]
    assert quorate.stderr.splitlines()[-1] == upstream.stderr.splitlines()[-1]


def flags_of(text: str) -> dict[str, str]:
    """Map each flag in a help text to its line, with whitespace normalized."""
    found = {}
    for line in text.splitlines():
        match = re.match(r"\s+(?:-h, )?--([a-z-]+)", line)
        if match:
            found[match[1]] = " ".join(line.split())
    return found


def test_help_lists_same_flags_and_descriptions_as_upstream() -> None:
    upstream, quorate = (
        flags_of(run_etcd(kind, "grpc-proxy", "start", "--help").stdout) for kind in ("upstream", "quorate")
    )
    assert len(upstream) > 30
    assert quorate == upstream


def test_endpoint_without_port_is_refused() -> None:
    args = ["--endpoints=x", "--listen-addr=127.0.0.1:0"]
    answer = run_etcd("quorate", "grpc-proxy", "start", *args)
    assert answer.returncode == 1
    assert answer.stderr.splitlines()[-1] == "address x: missing port in address"


@pytest.mark.parametrize("flag", ["--experimental-leasing-prefix=x", "--experimental-enable-grpc-logging"])
def test_unsupported_experimental_flags_are_refused(flag: str) -> None:
    answer = run_etcd(
        "quorate", "grpc-proxy", "start", f"--endpoints=127.0.0.1:{free_port()}", "--listen-addr=127.0.0.1:0", flag
    )
    assert answer.returncode == 1
    assert "is not supported" in answer.stderr
