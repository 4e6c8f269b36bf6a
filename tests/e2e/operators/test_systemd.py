"""Operator procedures for three members under systemd, with cfssl certificates and an EnvironmentFile."""

import re
import signal
import socket

import pytest
from cryptography import x509
from cryptography.x509.oid import ExtendedKeyUsageOID

from tests.e2e.operators.site import READY_S, Site

pytestmark = [pytest.mark.process, pytest.mark.tier("ci")]

CLUSTER = ",".join(f"master0{number}=https://192.168.100.20{number - 1}:2380" for number in (1, 2, 3))

# The settings that are not commented out in the systemd EnvironmentFile of the operator guide.
ACTIVE = {
    "ETCD_DATA_DIR": "/var/lib/etcd/default.etcd",
    "ETCD_INITIAL_CLUSTER": CLUSTER,
    "ETCD_INITIAL_CLUSTER_STATE": "new",
    "ETCD_INITIAL_CLUSTER_TOKEN": "etcd-cluster",
    "ETCD_CERT_FILE": "/etc/etcd/ssl/server.pem",
    "ETCD_KEY_FILE": "/etc/etcd/ssl/server-key.pem",
    "ETCD_CLIENT_CERT_AUTH": "true",
    "ETCD_TRUSTED_CA_FILE": "/etc/etcd/ssl/ca.pem",
    "ETCD_AUTO_TLS": "true",
    "ETCD_PEER_CERT_FILE": "/etc/etcd/ssl/peer.pem",
    "ETCD_PEER_KEY_FILE": "/etc/etcd/ssl/peer-key.pem",
    "ETCD_PEER_TRUSTED_CA_FILE": "/etc/etcd/ssl/ca.pem",
    "ETCD_PEER_AUTO_TLS": "true",
}

# The settings that are commented out in the guide's EnvironmentFile, with the values shown there.
COMMENTED = {
    "ETCD_WAL_DIR": "",
    "ETCD_SNAPSHOT_COUNT": "10000",
    "ETCD_HEARTBEAT_INTERVAL": "100",
    "ETCD_ELECTION_TIMEOUT": "1000",
    "ETCD_MAX_SNAPSHOTS": "5",
    "ETCD_MAX_WALS": "5",
    "ETCD_CORS": "",
    "ETCD_DISCOVERY": "",
    "ETCD_DISCOVERY_SRV": "",
    "ETCD_DISCOVERY_FALLBACK": "proxy",
    "ETCD_DISCOVERY_PROXY": "",
    "ETCD_STRICT_RECONFIG_CHECK": "false",
    "ETCD_AUTO_COMPACTION_RETENTION": "0",
    "ETCD_PROXY": "off",
    "ETCD_PROXY_FAILURE_WAIT": "5000",
    "ETCD_PROXY_REFRESH_INTERVAL": "30000",
    "ETCD_PROXY_DIAL_TIMEOUT": "1000",
    "ETCD_PROXY_WRITE_TIMEOUT": "5000",
    "ETCD_PROXY_READ_TIMEOUT": "0",
    "ETCD_PEER_CLIENT_CERT_AUTH": "false",
    "ETCD_DEBUG": "false",
    "ETCD_LOG_PACKAGE_LEVELS": "",
    "ETCD_ENABLE_PPROF": "false",
    "ETCD_METRICS": "basic",
}

EXEC_START = '/bin/bash -c "GOMAXPROCS=$(nproc) etcd"'
V3 = "--cacert /etc/etcd/ssl/ca.pem --cert /etc/etcd/ssl/client.pem --key /etc/etcd/ssl/client-key.pem"
V2 = "--ca-file /etc/etcd/ssl/ca.pem --cert-file /etc/etcd/ssl/client.pem --key-file /etc/etcd/ssl/client-key.pem"
ENDPOINTS = ",".join(f"https://192.168.100.20{number}:2379" for number in range(3))


def settings(number: int) -> dict[str, str]:
    """Return the EnvironmentFile settings of member `number`.

    Each member gets its own listen address, because all members run on the same host.
    """
    address = f"192.168.100.20{number - 1}"
    return ACTIVE | {
        "ETCD_NAME": f"master0{number}",
        "ETCD_LISTEN_PEER_URLS": f"https://{address}:2380",
        "ETCD_LISTEN_CLIENT_URLS": f"https://{address}:2379",
        "ETCD_INITIAL_ADVERTISE_PEER_URLS": f"https://{address}:2380",
        "ETCD_ADVERTISE_CLIENT_URLS": f"https://{address}:2379",
    }


def start(site: Site, folder: str, number: int, more: dict[str, str]) -> None:
    """Start a member as its systemd unit does: through a shell, with all settings in the environment."""
    member = site.member(f"{folder}{number}", [], settings(number) | more)
    flag = member.command.pop()
    member.env["ETCD_LISTEN_METRICS_URLS"] = flag.partition("=")[2]
    member.command = ["bash", "-c", f"PATH={site.folder}/bin-quorate:$PATH; exec {EXEC_START}"]
    member.start(wait=False)


@pytest.fixture(scope="module")
def masters(site: Site) -> Site:
    """Start three members, and wait until each has sent READY=1 to the systemd notification socket.

    One member also gets the settings that the operator guide leaves commented out (COMMENTED).
    """
    site.certificates("cfssl")
    path = str(site.folder / "notify")
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as notify_socket:
        notify_socket.bind(path)
        notify_socket.settimeout(READY_S)
        for number in (1, 2, 3):
            start(site, "master", number, {"NOTIFY_SOCKET": path} | (COMMENTED if number == 2 else {}))
        for _ in range(3):
            assert notify_socket.recv(100) == b"READY=1"
    for member in site.members:
        member.wait_healthy()
    return site


def test_generated_certificates_match_cfssl_profiles(masters: Site) -> None:
    pairs = {name for each in ("server", "peer", "client") for name in (f"{each}.pem", f"{each}-key.pem")}
    assert {path.name for path in masters.pki.iterdir()} == {"ca.pem", *pairs}
    ca = x509.load_pem_x509_certificate((masters.pki / "ca.pem").read_bytes())
    for name in ("server", "peer", "client"):
        cert = x509.load_pem_x509_certificate((masters.pki / f"{name}.pem").read_bytes())
        cert.verify_directly_issued_by(ca)
        usages = cert.extensions.get_extension_for_class(x509.ExtendedKeyUsage).value
        assert (ExtendedKeyUsageOID.SERVER_AUTH in usages) == (name != "client")
        assert (cert.not_valid_after_utc - cert.not_valid_before_utc).days == 43800 // 24


def test_member_logs_its_environment_variables_and_that_it_ignores_auto_tls(masters: Site) -> None:
    log = masters.members[1].log()
    for name in ("ETCD_NAME", "ETCD_INITIAL_CLUSTER", "ETCD_PROXY_FAILURE_WAIT", "ETCD_STRICT_RECONFIG_CHECK"):
        assert f'"variable-name":"{name}"' in log
    assert "ETCD_DEBUG=false" in log
    assert "ignoring client auto TLS since certs given" in log
    assert "ignoring peer auto TLS since certs given" in log


def test_put_get_and_member_list_work_over_tls(masters: Site, tool: str) -> None:
    masters.output_of(tool, f"etcdctl {V3} --endpoints {ENDPOINTS} put a b")
    assert masters.output_of(tool, f"etcdctl {V3} --endpoints https://192.168.100.202:2379 get a") == "a\nb\n"
    listed = masters.output_of(tool, f"etcdctl {V3} --endpoints {ENDPOINTS} member list")
    form = r"([0-9a-f]+, started, master0[123], https://127.0.0.1:\d+, https://127.0.0.1:\d+, false\n){3}"
    assert re.fullmatch(form, listed), listed


def test_v2_cluster_health_command_reports_all_members_healthy(masters: Site) -> None:
    healthy = masters.output_of("quorate", f"etcdctl {V2} --endpoints {ENDPOINTS} cluster-health")
    lines = healthy.splitlines()
    for line in lines[:3]:
        assert re.fullmatch(r"member [0-9a-f]+ is healthy: got healthy result from https://127.0.0.1:\d+", line), line
    assert lines[3:] == ["cluster is healthy"]
    assert (
        masters.output_of("quorate", f"alias etcdctl='etcdctl {V2} --endpoints {ENDPOINTS}'\netcdctl cluster-health")
        == healthy
    )


def test_v2_style_member_commands_list_add_update_and_remove(masters: Site) -> None:
    ctl = f"etcdctl {V2} -endpoints={ENDPOINTS}"
    listed = masters.output_of("quorate", f"{ctl} member list")
    form = r"([0-9a-f]+): name=(\S+) peerURLs=(\S+) clientURLs=(\S+) isLeader=(true|false)"
    found = [re.fullmatch(form, line) for line in listed.splitlines()]
    assert all(found), listed
    assert sorted(each[2] for each in found if each) == ["master01", "master02", "master03"]
    assert [each[5] for each in found if each].count("true") == 1
    added = masters.output_of("quorate", f"{ctl} member add master04 https://192.168.100.203:2380")
    match = re.match(r"Added member named master04 with ID ([0-9a-f]+) to cluster\n", added)
    assert match, added
    assert 'ETCD_NAME="master04"' in added
    updated = masters.output_of("quorate", f"{ctl} member update {match[1]} https://192.168.100.204:2380")
    assert updated == f"Updated member with ID {match[1]} in cluster\n"
    removed = masters.output_of("quorate", f"{ctl} member remove {match[1]}")
    assert removed == f"Removed member {match[1]} from cluster\n"


def test_rolling_restart_keeps_data(masters: Site) -> None:
    masters.output_of("quorate", f"etcdctl {V3} --endpoints {ENDPOINTS} put kept b")
    for member in masters.members:
        status = member.stop()
        assert status in (0, -signal.SIGTERM, 143)
        member.start()
        assert (
            masters.output_of("quorate", f"etcdctl {V3} --endpoints {ENDPOINTS} get kept --print-value-only") == "b\n"
        )
