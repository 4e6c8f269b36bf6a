"""The console over HTTPS."""

import ssl
import threading
from pathlib import Path

import pytest
import uvicorn
from cryptography import x509

from quorate.console.serve import Site, _Server, listen, serve
from quorate.ops.probe.access import Access
from tests.support.certificates import Authority


@pytest.mark.tier("ci")
def test_renewed_certificate_is_served_without_a_restart(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    authority = Authority(tmp_path)
    pair, new = authority.issue("old"), authority.issue("new", key="rsa")
    site = Site(listen("127.0.0.1", 0), "127.0.0.1", cert_file=str(pair.cert), key_file=str(pair.key))
    servers = []

    class Server(_Server):
        def __init__(self, config: uvicorn.Config) -> None:
            super().__init__(config)
            servers.append(self)

    def serial() -> int:
        shown = ssl.get_server_certificate(site.listener.getsockname(), timeout=10)
        return x509.load_pem_x509_certificate(shown.encode()).serial_number

    monkeypatch.setattr("quorate.console.serve._Server", Server)
    serving = threading.Thread(target=serve, args=[Access(["127.0.0.1:1"]), site, lambda _: None])
    serving.start()
    try:
        assert serial() == pair.serial
        pair.cert.write_bytes(new.cert.read_bytes())
        assert serial() == pair.serial
        pair.key.write_bytes(new.key.read_bytes())
        assert serial() == new.serial
    finally:
        servers[0].should_exit = True
        serving.join()
