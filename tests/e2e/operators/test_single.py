"""Runs the commands of etcd getting-started guides against a single member without TLS."""

import pytest

from tests.e2e.operators.site import Site

pytestmark = [pytest.mark.process, pytest.mark.tier("ci")]


@pytest.fixture(scope="module")
def member(site: Site) -> Site:
    """A member with two client URLs and default settings, except for a free peer port."""
    site.member(
        "single",
        [
            "--listen-client-urls=http://10.0.0.1:2379,http://10.0.0.2:2379",
            "--advertise-client-urls=http://10.0.0.1:2379,http://10.0.0.2:2379",
            "--listen-peer-urls=http://10.0.0.1:2380",
        ],
    ).start()
    return site


def test_member_serves_on_every_client_url(member: Site, tool: str) -> None:
    member.output_of(tool, "etcdctl --endpoints=http://10.0.0.1:2379 put a b")
    for address in ("10.0.0.1:2379", "http://10.0.0.2:2379", "10.0.0.1:2379,10.0.0.2:2379"):
        assert member.output_of(tool, f"etcdctl --endpoints={address} get a") == "a\nb\n"


def test_snapshot_save_and_status_work_without_tls(member: Site, tool: str) -> None:
    script = """
        set -e
        ENDPOINT=10.0.0.1:2379
        ETCDCTL_API=3 etcdctl --endpoints $ENDPOINT snapshot save snapshotdb
        ETCDCTL_API=3 etcdctl --write-out=table snapshot status snapshotdb
        ETCDCTL_API=3 etcdctl -h > help
        grep -q snapshot help
    """
    assert "| REVISION | TOTAL KEYS | TOTAL SIZE |" in member.output_of(tool, script)


def test_etcdctl_version_prints_tool_and_api_versions(member: Site, tool: str) -> None:
    first, second = member.output_of(tool, "export ETCDCTL_API=3\netcdctl version").splitlines()[:2]
    assert first.startswith("etcdctl version: 3.")
    assert second.startswith("API version: 3.")
