"""Start members with the settings in deploy/, and test TLS, the probes, and a rolling restart under load."""

import http.client
import json
import shutil
import signal
import socket
import ssl
import subprocess
import time
import urllib.error
import urllib.request
from collections.abc import Iterator
from pathlib import Path

import grpc
import pytest

from tests.e2e.cluster.load import Load
from tests.e2e.deploy.files import LoopbackPorts, certs, image_command, services, unit_settings
from tests.support.cluster import QUICK_RECONNECT, Cluster
from tests.support.oracle import Member, close_all, quorate_command, upstream_binary
from tests.support.waiting import until

pytestmark = [pytest.mark.process, pytest.mark.tier("ci")]

_READY_S = 60


class DeployedMember(Member):
    """A member process with the arguments and the environment of a deployment file."""

    def __init__(self, name: str, args: list[str], settings: dict[str, str], pki: Path) -> None:
        super().__init__("quorate", flags=args, name=name)
        self.env = settings
        self.ca, self.cert, self.key = (str(pki / name) for name in ("ca.pem", "client.pem", "client-key.pem"))

    def value(self, name: str) -> str:
        """Return the value of one of the member's settings, from its command line or its environment variables."""
        for arg in self.flags:
            if arg.startswith(f"--{name}="):
                return arg.partition("=")[2]
        return self.env["ETCD_" + name.upper().replace("-", "_")]

    @property
    def endpoint(self) -> str:
        return self.value("advertise-client-urls")

    def command_line(self) -> list[str]:
        return [*quorate_command(), *self.flags]

    def probe(self, path: str) -> int:
        """Return the HTTP status of a probe on the metrics port, or 0 if the connection fails."""
        try:
            with urllib.request.urlopen(self.value("listen-metrics-urls") + path, timeout=15) as response:
                return int(response.status)
        except urllib.error.HTTPError as error:
            return error.code
        except OSError:
            return 0

    def wait_ready(self) -> None:
        """Wait until the readiness probe succeeds."""
        deadline = time.monotonic() + _READY_S
        while self.probe("/readyz") != 200:
            assert self.process is not None
            assert self.process.poll() is None, self.log_tail()
            assert time.monotonic() < deadline, self.log_tail()
            time.sleep(0.05)

    def peer_port_accepts(self, purpose: str) -> bool:
        """Return whether the peer port accepts the certificate that `purpose` names: "client" or "peer"."""
        url = self.value("listen-peer-urls").removeprefix("https://")
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
        cert, key = (path.replace("client", purpose) for path in (self.cert, self.key))
        context.load_cert_chain(cert, key)
        connection = http.client.HTTPSConnection(url, context=context, timeout=15)
        try:
            connection.request("GET", "/members")
            return connection.getresponse().status == 200
        except OSError:
            return False
        finally:
            connection.close()

    def ctl(self, *args: str) -> str:
        """Run upstream etcdctl with the client's certificate."""
        flags = [f"--endpoints={self.endpoint}", f"--cacert={self.ca}", f"--cert={self.cert}", f"--key={self.key}"]
        done = subprocess.run(
            [upstream_binary("etcdctl"), *flags, *args], capture_output=True, text=True, timeout=30, check=False
        )
        assert done.returncode == 0, done.stderr + self.log_tail()
        return done.stdout


class DeployedCluster(Cluster):
    """A cluster of deployed members, whose clients need a certificate."""

    def __init__(self, members: list[DeployedMember]) -> None:
        super().__init__([])
        self.members += members

    def channel(self, member: DeployedMember) -> grpc.Channel:
        tls = grpc.ssl_channel_credentials(*(Path(path).read_bytes() for path in (member.ca, member.key, member.cert)))
        return grpc.secure_channel(member.endpoint.removeprefix("https://"), tls, QUICK_RECONNECT)


@pytest.fixture
def members(tmp_path: Path) -> Iterator[list[DeployedMember]]:
    """A list for the members that a test starts. The fixture stops them when the test ends."""
    found: list[DeployedMember] = []
    yield found
    close_all(found)
    shutil.rmtree(tmp_path, ignore_errors=True)


def create_certificates(tmp_path: Path, names: list[str]) -> dict[str, Path]:
    """Create a certificate directory for each member. These directories do not contain the CAs' private keys."""
    certs(tmp_path / "pki", *names)
    return {name: tmp_path / "pki" / name for name in names}


def from_compose(tmp_path: Path) -> list[DeployedMember]:
    """Return the three members that the compose file defines. They run the container image's default command."""
    addresses = LoopbackPorts()
    pki = create_certificates(tmp_path, list(services()))
    found = []
    for name, service in services().items():
        folder = tmp_path / name
        folder.mkdir()
        settings = {
            key: addresses.rewrite_urls(value.replace("/etc/etcd/ssl", str(pki[name])), name)
            for key, value in service["environment"].items()
        }
        args = [arg.replace("/var/lib/etcd", str(folder / "data")) for arg in image_command()[1:]]
        found.append(DeployedMember(name, args, settings, pki[name]))
    return found


def from_unit(tmp_path: Path) -> list[DeployedMember]:
    """Three members with the settings of the systemd unit and etcd.conf, on hosts named etcd1, etcd2 and etcd3."""
    addresses = LoopbackPorts()
    names = ["etcd1", "etcd2", "etcd3"]
    pki = create_certificates(tmp_path, names)
    found = []
    for name in names:
        folder = tmp_path / name
        folder.mkdir()
        settings = unit_settings(name)
        for key, value in settings.items():
            text = value.replace("/var/lib/etcd", str(folder / "data")).replace("/etc/etcd/ssl", str(pki[name]))
            settings[key] = addresses.rewrite_urls(text, name)
        found.append(DeployedMember(name, [], settings, pki[name]))
    return found


def test_compose_settings_form_a_healthy_tls_cluster(tmp_path: Path, members: list[DeployedMember]) -> None:
    members += from_compose(tmp_path)
    for member in members:
        member.start(wait=False)
    for member in members:
        member.wait_ready()
        assert member.probe("/livez") == 200
        assert member.probe("/health") == 200
    listed = json.loads(members[0].ctl("member", "list", "-w", "json"))["members"]
    assert sorted(entry["name"] for entry in listed) == ["etcd1", "etcd2", "etcd3"]
    members[1].ctl("put", "a", "b")
    assert members[2].ctl("get", "a") == "a\nb\n"
    assert [members[0].peer_port_accepts(purpose) for purpose in ("peer", "client")] == [True, False]
    service = next(iter(services().values()))
    assert service["healthcheck"]["test"] == ["CMD", "etcdctl", "endpoint", "health"]
    etcdctl_env = {name: value for name, value in members[0].env.items() if name.startswith("ETCDCTL_")}
    args = [upstream_binary("etcdctl"), "endpoint", "health"]
    assert subprocess.run(args, env=etcdctl_env, timeout=30, check=False).returncode == 0


def start_as_systemd(members: list[DeployedMember], notify: Path) -> None:
    """Start members, and wait for their notifications."""
    notify.unlink(missing_ok=True)
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as notify_socket:
        notify_socket.bind(str(notify))
        notify_socket.settimeout(_READY_S)
        for member in members:
            member.env["NOTIFY_SOCKET"] = str(notify)
            member.start(wait=False)
        assert [notify_socket.recv(100) for _ in members] == [b"READY=1"] * len(members)
    for member in members:
        member.wait_ready()


@pytest.mark.tier("release")
def test_members_with_systemd_settings_notify_readiness_and_lose_no_write_in_a_rolling_restart(
    tmp_path: Path, members: list[DeployedMember]
) -> None:
    members += from_unit(tmp_path)
    start_as_systemd(members, tmp_path / "notify")

    with Load(DeployedCluster(members)) as load:
        for member in members:
            assert member.stop() in (0, -signal.SIGTERM)
            wanted = len(load.acknowledged()) + 30
            until(lambda wanted=wanted: len(load.acknowledged()) >= wanted)
            start_as_systemd([member], tmp_path / "notify")
    assert load.longest_outage_s() < 10
