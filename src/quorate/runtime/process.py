"""Runs one member as the whole process, from its settings to the exit status.

SIGTERM and SIGINT shut the member down gracefully. The signal is then raised again with its default action, so a shell
sees status 143 or 130. PID 1 cannot be killed that way and exits with 0. A second signal, or a signal before the member
is ready, exits immediately. When the member is ready, it sends READY=1 to systemd's $NOTIFY_SOCKET.

Source: etcd's server/etcdmain/etcd.go, pkg/osutil/interrupt_unix.go, coreos/go-systemd's sdnotify.go.
"""

import gc
import os
import resource
import signal
import socket
from contextlib import suppress
from typing import Final

from quorate.base.start_error import StartError
from quorate.errors import CorruptError, path_error
from quorate.runtime.bind import ListenError
from quorate.runtime.console import Console
from quorate.runtime.disk import OsDisk, machine_memory
from quorate.runtime.log.zap import ZapLog
from quorate.runtime.loop import MemberLoop, log_fatal, permission_advice
from quorate.runtime.member import Member
from quorate.runtime.settings import MemberSettings
from quorate.runtime.signals import exit_on_signals
from quorate.runtime.startup.fallbacks import warn_about_fallbacks
from quorate.runtime.startup.heap import keep_free_heap
from quorate.runtime.startup.memory import cgroup_limit, follow_limit
from quorate.runtime.startup.probes import Probes
from quorate.server.boot.join import DiscoveryFailedError

_MAIN: Final = "etcdmain/etcd.go"
_SIGNAL_NAMES: Final = {signal.SIGTERM: "terminated", signal.SIGINT: "interrupt"}

# Run the cyclic garbage collector rarely. After startup it finds little: long-lived data forms no cycles, and reference
# counting frees the objects of requests.
_GC_THRESHOLDS: Final = (50_000, 20, 100)

# macOS reports no hard limit, but refuses a soft limit above kern.maxfilesperproc. Its default soft limit is 256.
_MACOS_DESCRIPTOR_LIMITS: Final = (245_760, 61_440, 24_576, 10_240)


class Process:
    """Runs a member, handles signals, and logs why a start failed."""

    def __init__(self, settings: MemberSettings, log: ZapLog, probes: Probes) -> None:
        self._probes = probes
        self.settings = settings
        self.log = log
        self.loop = MemberLoop(log, config=settings.server)
        self._disk = OsDisk(memory_bytes=settings.server.memory_bytes)
        self.member = Member(settings, log, self.loop, self._disk, probes)
        self.status = 0
        self.signal: int | None = None
        self._console = Console(settings, log, self.loop)

    def run(self) -> int:
        """Run until a signal, or until the member leaves its cluster; return the exit status."""
        exit_on_signals(self.log.flush)
        raise_descriptor_limit()
        keep_free_heap(self.loop, self.settings.server.memory_bytes)
        warn_about_fallbacks(self.log)
        if not self._check_data_dir():
            return 1
        self.member.on_ready = self._ready
        self.member.on_removed = self._removed
        try:
            self.member.start()
        except DiscoveryFailedError as error:
            self._log_discovery_failure(error)
            return 1
        except ListenError as error:
            self.log.fatal(_MAIN, StartError.headline, error=str(error))
            return 1
        except (StartError, CorruptError, OSError) as error:
            log_fatal(self.log, error, self.settings.server)
            return 1
        self.loop.run()
        self.log.flush()
        if self.signal is not None and os.getpid() != 1:
            signal.signal(self.signal, signal.SIG_DFL)
            os.kill(os.getpid(), self.signal)
        return self.status

    def _log_discovery_failure(self, failed: DiscoveryFailedError) -> None:
        log, cause = self.log, failed.cause
        fields: dict[str, object] = {"discovery-token": self.settings.registry.token if self.settings.registry else ""}
        advice = "do not reuse discovery token; generate a new one to bootstrap a cluster"
        if cause.duplicate == "id":
            fields = {"name": self.settings.server.name, **fields}
            text = "member has been registered with discovery service"
            log.warn(_MAIN, text, **fields, error=str(cause))
            log.warn(_MAIN, "but could not find valid cluster configuration", data_dir=self.settings.server.data_dir)
            log.warn(_MAIN, "check data dir if previous bootstrap succeeded")
            log.warn(_MAIN, "or use a new discovery token if previous bootstrap failed")
        elif cause.duplicate == "name":
            text = "member with duplicated name has already been registered"
            log.warn(_MAIN, text, **fields, error=str(cause))
            log.warn(_MAIN, "cURL the discovery token URL for details")
            log.warn(_MAIN, advice)
        else:
            text = "failed to bootstrap; discovery token was already used"
            log.warn(_MAIN, text, **fields, error=str(failed))
            log.warn(_MAIN, advice)

    def _check_data_dir(self) -> bool:
        """Log the state of the data directory. Return False if the member cannot start on it."""
        path = self.settings.server.data_dir
        try:
            names = os.listdir(path)
        except FileNotFoundError:
            names = []
        except OSError as error:
            problem = path_error("open", path, error)
            self.log.fatal(_MAIN, "failed to list data directory", dir=path, error=problem, **permission_advice(error))
            return False
        for name in sorted(names):
            if name not in ("member", "proxy"):
                self.log.warn(_MAIN, "found invalid file under data directory", filename=name, data_dir=path)
        if "proxy" in names:
            both = "member" in names
            text = "invalid datadir; both member and proxy directories exist"
            self.log.fatal(_MAIN, text if both else "v2 http proxy has already been deprecated in 3.6", dir=path)
            return False
        known = "member" in names
        text = "server has already been initialized" if known else "Initialize and start etcd server"
        self.log.info(_MAIN, text, data_dir=path, dir_type="member" if known else "empty")
        return True

    def _ready(self) -> None:
        for number in _SIGNAL_NAMES:
            self.loop.aio.add_signal_handler(number, self._on_signal, number)
        gc.freeze()  # a collection before this would take 15 ms, and free only a few hundred objects
        gc.set_threshold(*_GC_THRESHOLDS)
        if self.settings.listen_console_urls:
            self._console.start()
        announce(self.log)

    def _removed(self) -> None:
        self._console.stop_monitoring()
        self.member.stop(self._stay_out if self.settings.auto_membership else self.loop.stop)

    def _stay_out(self) -> None:
        """Start again as a removed member, which only waits. A supervisor would restart a process that exits."""
        if self.signal is not None:
            self.loop.stop()
            return
        self.member = Member(self.settings, self.log, self.loop, self._disk, self._probes)
        try:
            self.member.start()
        except (StartError, ListenError, OSError) as error:
            self.loop.fatal(error)

    def _on_signal(self, number: int) -> None:
        self.signal = number
        name = _SIGNAL_NAMES[signal.Signals(number)]
        self.log.info("osutil/interrupt_unix.go", "received signal; shutting down", signal=name)
        for each in _SIGNAL_NAMES:
            self.loop.aio.remove_signal_handler(each)
        exit_on_signals(self.log.flush)
        self._console.stop_monitoring()
        self.member.stop(self.loop.stop)


def announce(log: ZapLog) -> None:
    """Notify systemd that the process is ready, if $NOTIFY_SOCKET is set."""
    log.info("etcdmain/main.go", "notifying init daemon")
    try:
        notify_ready(os.environ.get("NOTIFY_SOCKET", ""))
    except OSError as error:
        log.warn("etcdmain/main.go", "failed to notify systemd for readiness", error=str(error))
        return
    log.info("etcdmain/main.go", "successfully notified init daemon")


def notify_ready(path: str) -> None:
    """Send READY=1 to a notification socket. Do nothing if the path is empty. Raises OSError."""
    if not path:
        return
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as sock:
        sock.connect("\0" + path[1:] if path[0] == "@" else path)
        sock.send(b"READY=1")


def raise_descriptor_limit() -> None:
    """Raise the file descriptor limit to the maximum, as Go's runtime does. Each client needs one descriptor."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if soft == hard:
        return
    for limit in (hard, *(each for each in _MACOS_DESCRIPTOR_LIMITS if each > soft)):
        with suppress(OSError, ValueError):
            resource.setrlimit(resource.RLIMIT_NOFILE, (limit, hard))
            return


def serve(settings: MemberSettings, log: ZapLog, probes: Probes) -> int:
    """Run a member as this process and return the exit status."""
    try:
        follow_limit(settings.server, cgroup_limit(), machine_memory(), bool(settings.backup_url), log)
        return Process(settings, log, probes).run()
    except Exception as error:
        log_fatal(log, error, settings.server)
        return 1
