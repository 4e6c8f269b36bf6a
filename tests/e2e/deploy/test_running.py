"""Start members with the settings in deploy/, and test TLS, the probes, and a rolling restart under load."""

from __future__ import annotations

import http.client
import json
import shutil
import signal
import socket
import ssl
import subprocess
import threading
import time
import urllib.error
import urllib.request
from collections.abc import Iterator
from pathlib import Path

import pytest

from quorate.client import BlockingClient, EtcdError, TlsOptions
from tests.e2e.deploy.files import LoopbackPorts, certs, image_command, services, unit_settings
from tests.support.internal_errors import LogCheck
from tests.support.oracle import environment, quorate_command, quorate_path, upstream_binary

pytestmark = pytest.mark.process

_READY_S = 60


class DeployedMember:
    """A member process with the arguments and the environment of a deployment file."""

    def __init__(self, args: list[str], settings: dict[str, str], folder: Path, pki: Path) -> None:
        self.args = args
        self.folder = folder
        self.settings = settings
        self.ca, self.cert, self.key = (str(pki / name) for name in ("ca.pem", "client.pem", "client-key.pem"))
        self.errors = LogCheck("the member", folder / "log")
        self.process: subprocess.Popen[bytes] | None = None

    def value(self, name: str) -> str:
        """Return the value of one of the member's settings, from its command line or its environment variables."""
        for arg in self.args:
            if arg.startswith(f"--{name}="):
                return arg.partition("=")[2]
        return self.settings["ETCD_" + name.upper().replace("-", "_")]

    @property
    def endpoint(self) -> str:
        return self.value("advertise-client-urls")

    def start(self, notify: str = "") -> None:
        """Start the process."""
        env = environment({"PYTHONPATH": quorate_path(), **self.settings})
        if notify:
            env["NOTIFY_SOCKET"] = notify
        with open(self.folder / "log", "ab") as log:
            self.process = subprocess.Popen([*quorate_command(), *self.args], env=env, cwd=self.folder, stderr=log)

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
            assert self.process.poll() is None, self.log()
            assert time.monotonic() < deadline, self.log()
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

    def log(self) -> str:
        """Return the end of the log."""
        return (self.folder / "log").read_text(errors="replace")[-4000:]

    def stop(self) -> int:
        """Send SIGTERM, as systemd and container engines do, and return the exit status."""
        assert self.process is not None
        process, self.process = self.process, None
        process.send_signal(signal.SIGTERM)
        try:
            return process.wait(30)
        finally:
            process.kill()
            self.errors.check(process.wait())

    def etcdctl(self, *args: str) -> str:
        """Run upstream etcdctl with the client's certificate."""
        flags = [f"--endpoints={self.endpoint}", f"--cacert={self.ca}", f"--cert={self.cert}", f"--key={self.key}"]
        done = subprocess.run(
            [upstream_binary("etcdctl"), *flags, *args], capture_output=True, text=True, timeout=30, check=False
        )
        assert done.returncode == 0, done.stderr + self.log()
        return done.stdout


@pytest.fixture
def members(tmp_path: Path) -> Iterator[list[DeployedMember]]:
    """A list for the members that a test starts. The fixture stops them when the test ends."""
    found: list[DeployedMember] = []
    yield found
    for member in found:
        if member.process is not None:
            member.process.kill()
            member.process.wait()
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
        found.append(DeployedMember(args, settings, folder, pki[name]))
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
        found.append(DeployedMember([], settings, folder, pki[name]))
    return found


def test_compose_settings_form_a_healthy_tls_cluster(tmp_path: Path, members: list[DeployedMember]) -> None:
    members += from_compose(tmp_path)
    for member in members:
        member.start()
    for member in members:
        member.wait_ready()
        assert member.probe("/livez") == 200
        assert member.probe("/health") == 200
    listed = json.loads(members[0].etcdctl("member", "list", "-w", "json"))["members"]
    assert sorted(entry["name"] for entry in listed) == ["etcd1", "etcd2", "etcd3"]
    members[1].etcdctl("put", "a", "b")
    assert members[2].etcdctl("get", "a") == "a\nb\n"
    assert [members[0].peer_port_accepts(purpose) for purpose in ("peer", "client")] == [True, False]
    service = next(iter(services().values()))
    assert service["healthcheck"]["test"] == ["CMD", "etcdctl", "endpoint", "health"]
    etcdctl_env = {name: value for name, value in members[0].settings.items() if name.startswith("ETCDCTL_")}
    args = [upstream_binary("etcdctl"), "endpoint", "health"]
    assert subprocess.run(args, env=etcdctl_env, timeout=30, check=False).returncode == 0


def start_as_systemd(members: list[DeployedMember], notify: Path) -> None:
    """Start members, and wait for their notifications."""
    notify.unlink(missing_ok=True)
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as notify_socket:
        notify_socket.bind(str(notify))
        notify_socket.settimeout(_READY_S)
        for member in members:
            member.start(str(notify))
        assert [notify_socket.recv(100) for _ in members] == [b"READY=1"] * len(members)
    for member in members:
        member.wait_ready()


def test_members_with_systemd_settings_notify_readiness_and_lose_no_write_in_a_rolling_restart(
    tmp_path: Path, members: list[DeployedMember]
) -> None:
    members += from_unit(tmp_path)
    start_as_systemd(members, tmp_path / "notify")

    stopped = threading.Event()
    written: list[int] = []
    failures: list[str] = []

    def load(number: int) -> None:
        tls = TlsOptions(ca_file=members[0].ca, cert_file=members[0].cert, key_file=members[0].key)
        with BlockingClient([member.endpoint for member in members], tls=tls) as client:
            count = 0
            while not stopped.is_set():
                count += 1
                if not retried(lambda count=count: client.put(f"load{number}/{count}", b"x")):
                    failures.append(f"load{number}/{count}")
                written.append(count)

    def retried(call: object) -> bool:
        for _ in range(100):
            try:
                call()  # type: ignore[operator]
            except EtcdError:
                time.sleep(0.1)
            else:
                return True
        return False

    threads = [threading.Thread(target=load, args=(number,)) for number in range(3)]
    for thread in threads:
        thread.start()
    try:
        for member in members:
            before = len(written)
            assert member.stop() in (0, -signal.SIGTERM)
            while len(written) < before + 30:
                assert not failures
                time.sleep(0.05)
            start_as_systemd([member], tmp_path / "notify")
    finally:
        stopped.set()
        for thread in threads:
            thread.join()
    assert not failures
    count = int(members[0].etcdctl("get", "load", "--prefix", "--count-only", "-w", "fields").split('"Count" : ')[1])
    assert count == len(written)
    hashes = {json.loads(m.etcdctl("endpoint", "hashkv", "-w", "json"))[0]["HashKV"]["hash"] for m in members}
    assert len(hashes) == 1
