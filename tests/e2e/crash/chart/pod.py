"""A member process with the variables that Helm renders from the chart. Only addresses and paths are replaced."""

import re
import signal
from collections.abc import Iterable
from contextlib import suppress
from functools import cache
from pathlib import Path

import grpc
import psutil
from pyrage.x25519 import Identity

from tests.e2e.deploy.helm import variables
from tests.support.certificates import Authority
from tests.support.oracle import Member, quorate_command, upstream_binary
from tests.support.ports import free_port

QUOTA_BYTES = 4 << 20
PASSWORD = "crash-test"
IDENTITY = Identity.generate()
VALUES = f"""
tls: {{existingSecret: tls}}
auth:
  rbac: {{rootPassword: {PASSWORD}}}
  client: {{enableAuthentication: true}}
backup: {{url: /mnt/archive, recipient: {IDENTITY.to_public()}, identitySecret: identity}}
audit: {{enabled: true}}
extraEnvVars:
  - {{name: ETCD_QUOTA_BACKEND_BYTES, value: "{QUOTA_BYTES}"}}
  # A member that is absent for a few seconds needs a snapshot.
  - {{name: ETCD_SNAPSHOT_COUNT, value: "30"}}
  - {{name: ETCD_SNAPSHOT_CATCHUP_ENTRIES, value: "10"}}
  # Writers authenticate after every failure.
  - {{name: ETCD_BCRYPT_COST, value: "4"}}
"""


@cache
def chart_settings(values: str = VALUES) -> dict[str, str]:
    """Return the server's variables, except the member list, which comes from a ConfigMap."""
    found = {name: value for name, value in variables(values).items() if name.startswith("ETCD_")}
    del found["ETCD_INITIAL_CLUSTER"]
    assert None not in found.values(), f"the crash test cannot resolve a variable with valueFrom: {found}"
    return found


class Certificates:
    """The TLS Secret of a release with these values. `root` stands for a container's root directory."""

    def __init__(self, root: Path, values: str) -> None:
        self.root = root
        self.settings = chart_settings(values)
        self.ca = Authority(root / "ca")
        pair = self.ca.issue("member", hosts=["127.0.0.1", self.settings["ETCD_PEER_CERT_ALLOWED_HOSTNAME"]])
        for prefix in ("", "PEER_"):
            for name, path in (("CERT", pair.cert), ("KEY", pair.key), ("TRUSTED_CA", self.ca.cert)):
                self._path(f"{prefix}{name}_FILE").symlink_to(path)

    def _path(self, setting: str) -> Path:
        path = self.root / self.settings[f"ETCD_{setting}"].lstrip("/")
        path.parent.mkdir(parents=True, exist_ok=True)
        return path

    def credentials(self, common_name: str) -> grpc.ChannelCredentials:
        """Issue a client certificate."""
        pair = self.ca.issue(common_name, common_name, hosts=[], uses=("client",))
        return grpc.ssl_channel_credentials(*(path.read_bytes() for path in (self.ca.cert, pair.key, pair.cert)))


class SharedFiles(Certificates):
    """The Secrets and the archive, which all pods of the crash test mount."""

    def __init__(self, root: Path) -> None:
        super().__init__(root, VALUES)
        self.archive = self._path("BACKUP_URL")
        self.archive.mkdir()
        self.identity = self._path("BACKUP_IDENTITY")
        self.identity.write_text(f"{IDENTITY}\n")
        self._path("INITIAL_ROOT_PASSWORD_FILE").write_text(PASSWORD)


def send_signal(processes: Iterable[psutil.Process], sig: int) -> None:
    """Send a signal to those of the processes that still exist."""
    for process in processes:
        with suppress(psutil.NoSuchProcess):
            process.send_signal(sig)


class Pod(Member):
    """A member that has no flags, and gets all its settings from the chart."""

    def __init__(self, name: str, shared: Certificates) -> None:
        super().__init__("quorate", name=name)
        self.shared = shared
        self.http_listen_port = free_port()
        self.volume = Path(self.owned, "volume")
        self.data_dir = self._localize(self.shared.settings["ETCD_DATA_DIR"])

    @property
    def peer_url(self) -> str:
        return self._localize(self.shared.settings["ETCD_INITIAL_ADVERTISE_PEER_URLS"])

    def _localize(self, value: str) -> str:
        """Replace a pod's name, address or path in a variable's value."""
        if value.startswith("/var/lib/etcd/"):
            return value.replace("/var/lib/etcd", str(self.volume))
        if value.startswith("/"):
            return f"{self.shared.root}{value}"
        if url := re.fullmatch(r"(https?)://(.+):(\d+)", value):
            scheme, host, port = url.groups()
            peer_port = self.peer_listen_port if host == "0.0.0.0" else self.peer_port
            ports = {"2379": self.client_port, "2380": peer_port, "2381": self.http_port}
            return f"{scheme}://127.0.0.1:{ports[port]}"
        return value.replace("$(MY_POD_NAME)", self.name)

    def command_line(self) -> list[str]:
        return quorate_command() if self.kind == "quorate" else [upstream_binary("etcd")]

    def start(self, wait: bool = True) -> Member:
        self.volume.mkdir(exist_ok=True)
        self.env |= {name: self._localize(value) for name, value in self.shared.settings.items()}
        self.env |= {"ETCD_INITIAL_CLUSTER": self.initial_cluster, "TMPDIR": self.owned}
        return super().start(wait)

    def processes(self) -> list[psutil.Process]:
        """Return the member's process and then its descendants, such as the backup agent."""
        if self.process is None or self.process.poll() is not None:
            return []
        main = psutil.Process(self.process.pid)
        return [main, *main.children(recursive=True)]

    def stop(self, sig: int = signal.SIGTERM, timeout: float = 30) -> int:
        """Stop the member, even if it is paused. As in a container, its descendants do not outlive it."""
        processes = self.processes()
        if sig != signal.SIGKILL:
            send_signal(processes, signal.SIGCONT)
        try:
            return super().stop(sig, timeout)
        finally:
            send_signal(processes, signal.SIGKILL)
