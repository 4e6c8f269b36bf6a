"""A member's console obeys --tls-min-version, --tls-max-version and --cipher-suites."""

import socket
import ssl
import subprocess
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import pytest

from quorate.base.urls import parse_urls
from quorate.console.serve import Site, listen
from quorate.runtime.console import _config
from quorate.runtime.settings import MemberSettings
from quorate.runtime.tls.ciphers import policy_of
from quorate.runtime.tls.info import TlsInfo
from quorate.tls.policy import TlsPolicy
from tests.e2e.console.serving import address_of
from tests.support.certificates import Authority, Pair
from tests.support.oracle import running

TLS13, AES128, AES256 = "TLS1.3", "ECDHE-ECDSA-AES128-GCM-SHA256", "ECDHE-ECDSA-AES256-GCM-SHA384"
GO_AES128 = "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256"


def accepted(handshake: Callable[[ssl.SSLContext], None]) -> list[str]:
    """Offer TLS 1.3 and two suites of TLS 1.2, one at a time. Return the offers whose handshake succeeds."""
    found = []
    for offer in (TLS13, AES128, AES256):
        client = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        client.check_hostname, client.verify_mode = False, ssl.CERT_NONE
        if offer == TLS13:
            client.minimum_version = ssl.TLSVersion.TLSv1_3
        else:
            client.maximum_version = ssl.TLSVersion.TLSv1_2
            client.set_ciphers(offer)
        with suppress(ssl.SSLError, ConnectionResetError):
            handshake(client)
            found.append(offer)
    return found


def accepted_by_site(pair: Pair, **flags: Any) -> list[str]:
    with listen("127.0.0.1", 0) as listener:
        policy = policy_of(TlsInfo(**flags))
        server = Site(listener, "", cert_file=str(pair.cert), key_file=str(pair.key), tls_policy=policy).tls_context()

    def handshake(client: ssl.SSLContext) -> None:
        up, down = ssl.MemoryBIO(), ssl.MemoryBIO()
        ends = [client.wrap_bio(down, up), server.wrap_bio(up, down, server_side=True)]
        for end in ends * 2:
            with suppress(ssl.SSLWantReadError):
                end.do_handshake()
        ends[0].do_handshake()

    return accepted(handshake)


@pytest.mark.parametrize(
    ("flags", "expected"),
    [
        ({}, [TLS13, AES128, AES256]),
        ({"min_version": ""}, [TLS13, AES128, AES256]),
        ({"min_version": "TLS1.3"}, [TLS13]),
        ({"max_version": "TLS1.2"}, [AES128, AES256]),
        ({"cipher_suites": [GO_AES128]}, [TLS13, AES128]),
        ({"cipher_suites": ["TLS_AES_128_GCM_SHA256"]}, [TLS13]),
        ({"cipher_suites": ["TLS_RSA_WITH_RC4_128_SHA"], "max_version": "TLS1.2"}, []),
    ],
)
def test_console_accepts_what_the_flags_allow(flags: dict[str, Any], expected: list[str], tmp_path: Path) -> None:
    assert accepted_by_site(Authority(tmp_path).issue("server"), **flags) == expected


def test_console_gets_no_sha_1_suites_by_default() -> None:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    before = context.get_ciphers()
    settings = MemberSettings(listen_console_urls=parse_urls(["https://127.0.0.1:0"]))
    settings.server.client_urls = ["https://127.0.0.1:2379"]
    TlsPolicy(**_config(settings, "")["tls_policy"]).apply(context)
    assert context.get_ciphers() == before


def test_a_chain_with_a_short_key_loads_if_no_suite_is_for_tls_1_2(tmp_path: Path) -> None:
    pair = Authority(tmp_path).issue("server")
    command = ["openssl", "req", "-x509", "-newkey", "rsa:512", "-nodes", "-subj", "/CN=old", "-keyout", "old.key"]
    pair.cert.write_bytes(pair.cert.read_bytes() + subprocess.check_output(command, cwd=tmp_path))
    assert accepted_by_site(pair, cipher_suites=["TLS_AES_128_GCM_SHA256"]) == [TLS13]


@pytest.mark.tier("ci")
@pytest.mark.process
def test_member_passes_the_flags_to_its_console(tmp_path: Path) -> None:
    flags = ["--listen-console-url=https://127.0.0.1:0", "--tls-max-version=TLS1.2", f"--cipher-suites={GO_AES128}"]
    with running("quorate", flags=[*flags, *Authority(tmp_path).issue("server").flags()]) as member:
        port = urlsplit(address_of(member)).port

        def handshake(client: ssl.SSLContext) -> None:
            with socket.create_connection(("127.0.0.1", port), 30) as connection:
                client.wrap_socket(connection, server_hostname="localhost").close()

        assert accepted(handshake) == [AES128]
