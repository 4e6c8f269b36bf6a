"""One embedded member, for tests and for programs that bring their own etcd."""

from __future__ import annotations

import random
import shutil
import socket
import tempfile
import time
from contextlib import suppress
from pathlib import Path
from typing import Any

from quorate.base.urls import parse_urls
from quorate.cli.etcd.logger import build_log
from quorate.cli.etcd.settings import resolve
from quorate.cli.etcd.values import Values, check_spellings, effective_gates, warn_deprecated
from quorate.client import BlockingClient, Client, CompactedError, EtcdError, PermissionDeniedError, TlsOptions
from quorate.runtime.bind import ListenError
from quorate.runtime.embedded import MemberThread
from quorate.runtime.log.zap import ZapLog
from quorate.runtime.settings import MemberSettings
from quorate.runtime.tls.info import TlsInfo
from quorate.testing.keywords import read_keywords

HOST = "127.0.0.1"
BIND_ATTEMPTS = 5
LOG_TAIL_BYTES = 4000
FREEING_S = 30.0  # for the disk's space of what is gone


def free_port() -> int:
    """Return a port that nobody listens on, below the range from which kernels pick ports for clients."""
    while True:
        port = random.randrange(10_000, 32_000)
        if is_free(port):
            return port


def is_free(port: int) -> bool:
    """Tell whether nobody has the port at the moment."""
    with socket.socket() as probe:
        try:
            probe.bind((HOST, port))
        except OSError:
            return False
        return True


class EmbeddedMember:
    """A member in a thread of this process.

    `data_dir`: where its data stays; without one it is a temporary directory, removed by `close`. `client_port`,
    `peer_port`: 0 takes a free one. `fsync`: whether writes survive a loss of power; by default only those in a
    directory of yours do. `settings`: etcd's flags with underscores for dashes (`heartbeat_interval=50`), with values
    as behind the flag or typed; TypeError for an unknown one, ValueError for a value that the flag does not take. What
    no flag says in one piece is a field of `quorate.runtime.settings.MemberSettings` (`client_tls`).

    As a context manager it starts, and is closed at the end. Its ports stay the same through `stop` and `start`.
    """

    def __init__(
        self,
        data_dir: str | Path | None = None,
        *,
        name: str = "default",
        client_port: int = 0,
        peer_port: int = 0,
        fsync: bool | None = None,
        **settings: Any,
    ) -> None:
        self._given, self._typed = read_keywords(settings)
        self._temporary = None if data_dir is not None else tempfile.mkdtemp(prefix="quorate-")
        self._wanted_ports = (client_port, peer_port)
        self._fsync = data_dir is not None if fsync is None else fsync
        self._thread: MemberThread | None = None
        self._log: ZapLog | None = None
        self.name = name
        self.data_dir = str(data_dir) if data_dir is not None else f"{self._temporary}/data"
        self.log_path = f"{self._temporary}/log" if data_dir is None else f"{self.data_dir}.log"
        self.choose_ports()

    # What others need

    @property
    def endpoint(self) -> str:
        """host:port for clients."""
        return f"{HOST}:{self.client_port}"

    @property
    def url(self) -> str:
        """http://host:port for clients, https:// when `settings` have or make a certificate for them."""
        return f"{self._scheme('client_tls', '')}://{self.endpoint}"

    @property
    def peer_url(self) -> str:
        """http://host:port for other members, https:// as for clients."""
        return f"{self._scheme('peer_tls', 'peer-')}://{HOST}:{self.peer_port}"

    def _scheme(self, field: str, prefix: str) -> str:
        tls = self._typed.get(field)
        given = not tls.empty if isinstance(tls, TlsInfo) else self._given.get(f"{prefix}cert-file")
        return "https" if given or self._given.get(f"{prefix}auto-tls") else "http"

    @property
    def running(self) -> bool:
        """Whether it was started and not stopped."""
        return self._thread is not None

    def client(self, **options: Any) -> BlockingClient:
        """Return a blocking client of this member; `options` are those of BlockingClient, `tls` need not be given."""
        return BlockingClient(self.endpoint, **{"tls": self.tls(), **options})

    def async_client(self, **options: Any) -> Client:
        """Return an asyncio client of this member; `options` are those of Client, `tls` need not be given."""
        return Client(self.endpoint, **{"tls": self.tls(), **options})

    def tls(self) -> TlsOptions | None:
        """Return what lets clients of this process in: as in etcd's own gateway, the certificate of the member."""
        if self.url.startswith("http:"):
            return None
        info = self.settings().client_tls
        pair = (
            (info.client_cert_file, info.client_key_file) if info.client_cert_file else (info.cert_file, info.key_file)
        )
        return TlsOptions("", *pair, skip_verify=True)

    # Life

    def choose_ports(self) -> None:
        """Take free ports in the place of those that nobody asked for."""
        client_port, peer_port = self._wanted_ports
        self.client_port = client_port or free_port()
        self.peer_port = peer_port or free_port()

    def ports_are_free(self) -> bool:
        """Tell whether it could listen at the moment."""
        return is_free(self.client_port) and is_free(self.peer_port)

    def start(self, timeout_s: float = 30.0) -> EmbeddedMember:
        """Start, and return once clients are served.

        Raises what hinders it: quorate.cli.etcd.values.SettingError, quorate.runtime.bind.ListenError,
        quorate.server.boot.initial_entries.StartError, quorate.errors.CorruptError, OSError, TimeoutError.
        """
        if self._thread is None:
            until_s = time.monotonic() + timeout_s
            self.begin(timeout_s)
            self.wait(until_s - time.monotonic())
        return self

    def begin(self, timeout_s: float = 30.0) -> None:
        """Start, and return once it listens and has loaded its files. Raises as `start` does."""
        Path(self.data_dir).parent.mkdir(parents=True, exist_ok=True)
        for left in reversed(range(BIND_ATTEMPTS)):
            log = build_log(self._values())
            try:
                thread = MemberThread(self.settings(log), log)
                thread.begin(timeout_s)
            except BaseException as error:
                log.close()
                settled = all(self._wanted_ports) or "initial-cluster" in self._given or Path(self.data_dir).exists()
                if not isinstance(error, ListenError) or settled or left == 0:
                    raise
                self.choose_ports()  # somebody was faster
            else:
                self._thread, self._log = thread, log
                break

    def wait(self, timeout_s: float = 30.0) -> None:
        """Return once clients are served. Raises as `start` does."""
        assert self._thread is not None
        try:
            self._thread.wait(timeout_s)
        except BaseException:
            self.stop()
            raise

    def settings(self, log: ZapLog | None = None) -> MemberSettings:
        """Return the settings it starts with; what is to be said about them goes to the log. Raises SettingError."""
        log = log or ZapLog(level="fatal")
        values = self._values()
        check_spellings(values)
        settings = resolve(values, effective_gates(values), log)
        warn_deprecated(values, log)
        if "initial-cluster" not in self._given:
            settings.initial_cluster = ""  # the flag's default has the default ports
        for name, value in self._typed.items():
            setattr(settings if hasattr(settings, name) else settings.server, name, value)
        settings.server.__post_init__()  # 0 stands for the default in some typed fields
        return settings

    def _values(self) -> Values:
        """Return what the flags of the command would say."""
        client_urls, peer_urls = parse_urls([self.url]), parse_urls([self.peer_url])
        given = {
            "name": self.name,
            "data-dir": self.data_dir,
            "listen-client-urls": client_urls,
            "advertise-client-urls": client_urls,
            "listen-peer-urls": peer_urls,
            "initial-advertise-peer-urls": peer_urls,
            "unsafe-no-fsync": not self._fsync,
            "log-outputs": [self.log_path],
            **self._given,
        }
        return Values(given, set(given), from_file=False)

    def stop(self, timeout_s: float = 30.0) -> None:
        """Stop as on SIGTERM: calls are finished, everything is on the disk. Raises TimeoutError."""
        thread, self._thread = self._thread, None
        try:
            if thread is not None:
                thread.stop(timeout_s)
        finally:
            if self._log is not None:
                self._log.close()
                self._log = None

    def restart(self) -> None:
        """Stop and start on the same directory and ports."""
        self.stop()
        self.start()

    def close(self) -> None:
        """Stop, and remove what is temporary."""
        try:
            self.stop()
        finally:
            if self._temporary is not None:
                shutil.rmtree(self._temporary, ignore_errors=True)

    def __enter__(self) -> EmbeddedMember:
        try:
            return self.start()
        except BaseException:
            self.close()
            raise

    def __exit__(self, *_: object) -> None:
        self.close()

    # Between tests

    def clear(self) -> None:
        """Remove all keys, leases, users, roles and alarms; revisions go on. Raises EtcdError.

        A member that asks for passwords lets nobody do this: it loses its data altogether, when that is temporary.
        """
        if not self.running:
            self.start()
        with self.client(timeout_s=10) as client:
            try:
                clear(client, [self.endpoint])
            except PermissionDeniedError:
                pass
            else:
                return
        if self._temporary is None:
            raise RuntimeError("authentication is on: disable it, or give this member a directory that may be removed")
        self.stop()
        shutil.rmtree(self.data_dir)
        self.start()

    def log(self) -> str:
        """Return the end of its log."""
        return Path(self.log_path).read_text(errors="replace")[-LOG_TAIL_BYTES:]


def clear(client: BlockingClient, endpoints: list[str]) -> None:
    """Remove all keys, leases, users, roles and alarms, and make room where there is little. Raises EtcdError."""
    _disarm(client)
    for lease in client.leases():
        try:
            client.lease_revoke(lease)
        except EtcdError as error:
            if "lease not found" not in error.text:  # it has just run out
                raise
    revision = client.delete("", prefix=True).header.revision
    for user in client.users():
        client.user_delete(user)
    for role in client.roles():
        client.role_delete(role)
    if not any(_is_filling(client, endpoint) for endpoint in endpoints):
        return
    with suppress(CompactedError):
        client.compact(revision, physical=True, timeout_s=FREEING_S)
    until_s = time.monotonic() + FREEING_S
    for endpoint in endpoints:
        # Others than the member that was asked may still be writing, or removing what was compacted.
        while client.status(endpoint).header.revision < revision and time.monotonic() < until_s:
            time.sleep(0.01)
        client.defragment(endpoint)
        while _is_filling(client, endpoint) and time.monotonic() < until_s:
            client.defragment(endpoint)
    _disarm(client)  # the alarm is raised a little later than a write is refused


def _disarm(client: BlockingClient) -> None:
    for alarm in client.alarms():
        client.alarm_disarm(alarm)


def _is_filling(client: BlockingClient, endpoint: str) -> bool:
    """Tell whether a member's file has taken half of what it may."""
    status = client.status(endpoint)
    return status.dbSize > status.dbSizeQuota // 2 > 0
