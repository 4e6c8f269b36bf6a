"""Which CAs the client trusts, and how it reports a module that a platform cannot import."""

import asyncio
import ssl
import subprocess
import sys
import threading
from pathlib import Path
from unittest.mock import Mock

import pytest
import trustme

from quorate.client.process import in_thread
from quorate.tls import pem
from tests.support.oracle import environment


def test_windows_trusts_only_its_roots_for_servers_and_the_named_file(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def certificate(name: str) -> bytes:
        return trustme.CA(organization_name=name).cert_pem.bytes()

    def entry(name: str, purposes: object) -> tuple[bytes, str, object]:
        return ssl.PEM_cert_to_DER_cert(certificate(name).decode()), "x509_asn", purposes

    def trusted(file: str) -> list[str]:
        with monkeypatch.context() as patch:
            patch.setattr(sys, "platform", "win32")
            return [each.attribute("O")[0] for each in pem._system_roots.__wrapped__(file, "")]

    servers, clients = ssl.Purpose.SERVER_AUTH.oid, ssl.Purpose.CLIENT_AUTH.oid
    stores = {
        "ROOT": [entry("any", True), entry("servers", {servers, clients}), entry("clients", {clients})],
        "CA": [entry("intermediate", True)],
    }
    monkeypatch.setattr(ssl, "enum_certificates", stores.get, raising=False)
    (tmp_path / "ca.crt").write_bytes(certificate("file"))
    monkeypatch.setattr(pem, "_SYSTEM_FILES", [str(tmp_path / "ca.crt")])
    monkeypatch.setattr(pem, "_SYSTEM_DIRECTORIES", [str(tmp_path)])
    assert trusted("") == ["any", "servers"]
    assert trusted(str(tmp_path / "ca.crt")) == ["any", "servers", "file"]


def test_import_error_shows_an_attribute_that_the_platform_lacks() -> None:
    program = "import asyncio; del asyncio.Protocol; from quorate.client import Client"
    done = subprocess.run(
        [sys.executable, "-c", program], env=environment(), capture_output=True, text=True, check=False, timeout=60
    )
    assert "module 'asyncio' has no attribute 'Protocol'" in done.stderr.splitlines()[-1]


def test_own_cas_of_python_count_only_if_the_system_has_none(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    def trusted() -> list[str]:
        return [each.attribute("O")[0] for each in pem._system_roots.__wrapped__("", "")]

    paths = ssl.get_default_verify_paths()._replace(openssl_cafile=str(tmp_path / "python"), openssl_capath="absent")
    monkeypatch.setattr(ssl, "get_default_verify_paths", lambda: paths)
    monkeypatch.setattr(pem, "_SYSTEM_FILES", [str(tmp_path / "system")])
    monkeypatch.setattr(pem, "_SYSTEM_DIRECTORIES", [])
    for name in ("python", "system"):
        trustme.CA(organization_name=name).cert_pem.write_to_path(tmp_path / name)
        assert trusted() == [name]


def test_work_for_a_thread_runs_in_place_if_no_thread_can_start(monkeypatch: pytest.MonkeyPatch) -> None:
    async def work() -> int:
        with monkeypatch.context() as patch:
            patch.setattr(threading.Thread, "start", Mock(side_effect=RuntimeError("can't start new thread")))
            return await in_thread(threading.get_ident)

    assert asyncio.run(work()) == threading.get_ident()
