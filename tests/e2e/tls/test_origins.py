"""The ports of a running member refuse foreign web pages, unless --cors is set."""

import pytest

from quorate.testing import EmbeddedMember
from tests.support.certificates import Authority
from tests.support.oracle import Member, run
from tests.support.ports import free_port

pytestmark = [pytest.mark.process, pytest.mark.tier("ci")]

FOREIGN = "-HOrigin: https://site.test"
PUT = '-d{"key":"aw=="}'


def status(url: str, *options: str) -> int:
    return int(run("curl", "-sk", "--noproxy", "*", "-o", "/dev/null", "-w", "%{http_code}", *options, url).stdout)


@pytest.mark.parametrize("cors", [None, "*"])
def test_foreign_page_reaches_an_embedded_member_only_with_cors(cors) -> None:
    expected = 200 if cors else 403
    with EmbeddedMember(**({"cors": cors} if cors else {})) as member, member.client() as client:
        for version in ("--http1.1", "--http2-prior-knowledge"):
            assert status(f"{member.url}/v3/kv/put", version, FOREIGN, PUT) == expected
        assert status(f"{member.url}/v3/lease/keepalive", FOREIGN, '-d{"ID":1}') == expected
        assert status(f"{member.url}/v3/kv/put", FOREIGN, "-XOPTIONS") == expected
        assert status(f"http://127.0.0.1:{member.peer_port}/members", FOREIGN) == expected
        assert client.range("k").count == bool(cors)
        assert status(f"{member.url}/v3/kv/put", "-HOrigin: http://localhost:3000", PUT) == 200


def test_port_with_http_and_https_admits_its_own_origin_only_over_tls(tmp_path) -> None:
    member, address = Member("quorate"), f"127.0.0.1:{free_port()}"
    member.flags = [
        *Authority(tmp_path).issue("server").flags(),
        f"--listen-client-http-urls=http://{address},https://{address}",
        "--host-whitelist=site.test,127.0.0.1",
    ]
    try:
        member.start(wait=False).wait_for_log("serving client traffic securely")
        for scheme, version, expected in (("http", "1.1", 403), ("https", "1.1", 200), ("https", "2", 200)):
            url, options = f"{scheme}://{address}/v3/kv/put", (f"--http{version}", PUT)
            assert status(url, *options, "-HHost: site.test", f"-HOrigin: {scheme}://site.test") == expected
            assert status(url, *options, FOREIGN) == 403
            assert status(url, *options, "-HHost: other.test") == (421 if scheme == "http" else 200)
    finally:
        member.close()
