"""`etcd grpc-proxy`: words, flags and refusals like real etcd's."""

from __future__ import annotations

import re

import pytest

from tests.e2e.proxy.commands import once, without_log
from tests.support.oracle import free_port, old_real

pytestmark = [pytest.mark.oracle, pytest.mark.process]

WORDS = [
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


@pytest.mark.parametrize("words", WORDS)
def test_words_and_exit_codes(words: str) -> None:
    upstream, quorate = (once(kind, *words.split()) for kind in ("upstream", "quorate"))
    assert (quorate.returncode, quorate.stdout) == (upstream.returncode, upstream.stdout)
    assert without_log(quorate.stderr) == without_log(upstream.stderr)


@pytest.mark.parametrize("scheme", ["https", "HTTPS"])
def test_metrics_over_tls_need_a_certificate(scheme: str) -> None:
    words = f"grpc-proxy start --listen-addr 127.0.0.1:0 --metrics-addr {scheme}://127.0.0.1:{free_port()}"
    test_words_and_exit_codes(words)


@pytest.mark.parametrize("flag", ["--nope", "-x", "--resolver-ttl=x", "--max-send-bytes", "--debug=maybe"])
def test_flags_that_do_not_fit(flag: str) -> None:
    upstream, quorate = (once(kind, "grpc-proxy", "start", flag) for kind in ("upstream", "quorate"))
    assert (quorate.returncode, quorate.stdout) == (upstream.returncode, upstream.stdout) == (1, "")
    assert quorate.stderr.splitlines()[0] == upstream.stderr.splitlines()[0]
    assert quorate.stderr.splitlines()[-1] == upstream.stderr.splitlines()[-1]


def flags_of(text: str) -> dict[str, str]:
    """Return each flag's line, with single spaces, by its name."""
    found = {}
    for line in text.splitlines():
        match = re.match(r"\s+(?:-h, )?--([a-z-]+)", line)
        if match:
            found[match[1]] = " ".join(line.split())
    return found


def test_every_flag_of_real_etcd_is_there_with_its_words() -> None:
    upstream, quorate = (
        flags_of(once(kind, "grpc-proxy", "start", "--help").stdout) for kind in ("upstream", "quorate")
    )
    assert len(upstream) > 30
    assert {name: quorate.get(name) for name in upstream} == upstream
    later = {
        "dial-keepalive-time",
        "dial-keepalive-timeout",
        "endpoints-auto-sync-interval",
        "experimental-enable-grpc-logging",
        "listen-cipher-suites",
        "max-concurrent-streams",
        "permit-without-stream",
        "tls-max-version",
        "tls-min-version",
    }
    assert set(quorate) - set(upstream) == (later if old_real() else set())


def test_an_endpoint_that_is_none_is_refused() -> None:
    words = ["--endpoints=x", "--listen-addr=127.0.0.1:0"]
    answer = once("quorate", "grpc-proxy", "start", *words)
    assert answer.returncode == 1
    assert answer.stderr.splitlines()[-1] == "address x: missing port in address"


@pytest.mark.parametrize("flag", ["--experimental-leasing-prefix=x", "--experimental-enable-grpc-logging"])
def test_what_is_not_there_is_refused(flag: str) -> None:
    answer = once("quorate", "grpc-proxy", "start", flag)
    assert answer.returncode == 1
    assert "is not supported" in answer.stderr
