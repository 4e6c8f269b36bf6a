"""The client's features that depend on the operating system. `__main__` provides the member and the certificates.

With QUORATE_CHANGE_ROOT_STORE=1, one test adds a CA to the machine's certificate store, and removes it again. Set this
only on a disposable machine.
"""

import asyncio
import ctypes
import hashlib
import io
import os
import pkgutil
import signal
import socket
import ssl
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from importlib import import_module, metadata
from pathlib import Path

import pytest

import quorate
from quorate.client import BlockingClient, Client, DeadlineError, EtcdError, LeaseLostError, TlsOptions
from quorate.client.snapshot import SnapshotFile
from quorate.compat import etcd3

PORT, TLS_PORT = int(os.environ["PLAIN_PORT"]), int(os.environ["TLS_PORT"])
PLAIN, SECURE = f"127.0.0.1:{PORT}", f"https://127.0.0.1:{TLS_PORT}"
MUTUAL = TlsOptions("ca.crt", "client.crt", "client.key")
LIMIT_S = 30
LARGE = bytes(range(256)) * 4096  # many reads long, and with the bytes that a file in text mode would change

windows_only = pytest.mark.skipif(sys.platform != "win32", reason="needs Windows")


@pytest.fixture
def client() -> Iterator[BlockingClient]:
    with BlockingClient(PLAIN, timeout_s=LIMIT_S) as client:
        client.delete("", from_key=True)
        yield client


def run_program(text: str, *arguments: str) -> tuple[str, str]:
    """Run a program in a new interpreter, and return its output and its error output."""
    command = [sys.executable, "-c", text, *arguments]
    done = subprocess.run(command, input="", capture_output=True, text=True, check=False, timeout=4 * LIMIT_S)
    return done.stdout.strip(), done.stderr.strip()


def is_snapshot(content: bytes) -> bool:
    return len(content) > 32 and hashlib.sha256(content[:-32]).digest() == content[-32:]


@windows_only
def test_client_modules_can_be_imported_and_the_wheel_has_no_command_or_plugin() -> None:
    names = [each.name for each in pkgutil.walk_packages(quorate.__path__, "quorate.")]
    assert "quorate.client.blocking" in names
    for name in names:
        if name.startswith(("quorate.client.", "quorate.compat.", "quorate.proto.", "quorate.tls.")):
            import_module(name)
    assert not metadata.distribution("quorate-client").entry_points
    with pytest.raises(ModuleNotFoundError, match=r"quorate\.testing"):
        import_module("quorate.testing")
    assert "do not run on Windows" in run_program("import runpy; runpy.run_module('quorate', run_name='__main__')")[1]


@pytest.mark.parametrize(("endpoint", "tls"), [(PLAIN, None), (SECURE, MUTUAL), (f"localhost:{TLS_PORT}", MUTUAL)])
def test_blocking_client_writes_reads_and_watches(endpoint: str, tls: TlsOptions | None) -> None:
    with BlockingClient(endpoint, tls=tls, timeout_s=LIMIT_S) as client, client.watch("k") as watcher:
        watcher.ready()
        client.put("k", LARGE)
        assert client.get("k").value == LARGE
        assert watcher.next(LIMIT_S).events[0].kv.value == LARGE


@pytest.mark.parametrize(("endpoint", "tls"), [(PLAIN, None), (SECURE, MUTUAL)])
def test_asyncio_client_writes_watches_locks_and_saves(endpoint: str, tls: TlsOptions | None, tmp_path: Path) -> None:
    async def main() -> None:
        async with Client(endpoint, tls=tls, timeout_s=LIMIT_S) as client, client.watch("k") as watcher:
            await watcher.ready()
            async with await client.lease(60) as lease, client.lock("lock") as lock:
                await client.put("k", LARGE, lease=lease.id)
                assert (await watcher.next(LIMIT_S)).events[0].kv.value == LARGE
                assert {each.value for each in await asyncio.gather(*(client.get("k") for _ in range(5)))} == {LARGE}
                assert lock.held
            await client.snapshot(tmp_path / "db")

    asyncio.run(main())
    assert is_snapshot((tmp_path / "db").read_bytes())


def test_lease_is_renewed_until_it_is_closed(client: BlockingClient) -> None:
    lease = client.lease(3)
    client.put("k", "v", lease=lease.id)
    time.sleep(4)
    assert 0 < lease.left_s <= 3
    assert client.get("k").value == b"v"
    lease.close()
    lease.wait_lost(timeout_s=LIMIT_S)
    assert lease.lost


def test_lock_excludes_a_second_holder_and_reports_its_loss(client: BlockingClient) -> None:
    with BlockingClient(PLAIN, timeout_s=LIMIT_S) as other:
        with client.lock("lock"), pytest.raises(TimeoutError):
            other.lock("lock").acquire(timeout_s=0.3)
        with pytest.raises(LeaseLostError), other.lock("lock", ttl_s=3, timeout_s=LIMIT_S) as lock:  # noqa: PT012
            client.lease_revoke(client.get(lock.key).lease)
            lock.wait_lost(timeout_s=LIMIT_S)


def test_mirror_follows_changes(client: BlockingClient) -> None:
    changed = threading.Event()
    with client.mirror("m/", on_change=lambda changes: changes and changed.set()) as mirror:
        client.put("m/a", "1")
        assert changed.wait(LIMIT_S)
        assert list(mirror.values()) == [b"1"]


@contextmanager
def proxy() -> Iterator[tuple[str, Callable[[], None]]]:
    """Forward one connection to the member. Yield the endpoint, and a function that breaks the connection."""
    sockets: list[socket.socket] = []

    def pump(source: socket.socket, sink: socket.socket) -> None:
        with suppress(OSError):
            while data := source.recv(65536):
                sink.sendall(data)

    def serve() -> None:
        with listener:
            sockets.extend([listener.accept()[0], socket.create_connection(("127.0.0.1", PORT))])
        threading.Thread(target=pump, args=sockets[::-1], daemon=True).start()
        pump(*sockets)

    def cut() -> None:
        for each in sockets:
            with suppress(OSError), each:
                each.shutdown(socket.SHUT_RDWR)

    listener = socket.create_server(("127.0.0.1", 0))
    endpoint = f"127.0.0.1:{listener.getsockname()[1]}"
    threading.Thread(target=serve, daemon=True).start()
    try:
        yield endpoint, cut
    finally:
        cut()


def test_watches_of_both_clients_resume_on_another_endpoint(client: BlockingClient) -> None:
    async def main() -> None:
        with proxy() as (first, cut_first), proxy() as (second, cut_second):
            async with Client(first, timeout_s=LIMIT_S) as aio, aio.watch("k") as awaited:
                with BlockingClient(second, timeout_s=LIMIT_S) as threaded, threaded.watch("k") as blocking:
                    await awaited.ready()
                    blocking.ready()
                    await aio.sync()  # learn the member's own address
                    threaded.sync()
                    cut_first()
                    cut_second()
                    client.put("k", "v")
                    assert (await awaited.next(LIMIT_S)).events[0].kv.value == b"v"
                    assert blocking.next(LIMIT_S).events[0].kv.value == b"v"

    asyncio.run(main())


def test_refused_connection_is_named_by_both_clients() -> None:
    async def get(endpoint: str) -> None:
        async with Client(endpoint, connect_timeout_s=LIMIT_S) as client:
            await client.get("k", timeout_s=wait_s)

    wait_s = 4 if sys.platform == "win32" else 1  # Windows retries a refused connection for 2 s
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        endpoint = f"127.0.0.1:{closed.getsockname()[1]}"
        with pytest.raises(DeadlineError, match="connection refused"):
            asyncio.run(get(endpoint))
        client = BlockingClient(endpoint, connect_timeout_s=LIMIT_S)
        with client, pytest.raises(DeadlineError, match="connection refused"):
            client.get("k", timeout_s=wait_s)


def test_unix_socket_fails_with_its_reason() -> None:
    with BlockingClient("unix://etcd.sock") as client, pytest.raises(DeadlineError, match="has no unix sockets"):
        client.get("k", timeout_s=1)


def test_tls_files_may_have_any_name_and_windows_line_ends(tmp_path: Path) -> None:
    folder = tmp_path / "Zoë's files"
    folder.mkdir()
    paths = [folder / name for name in ("ca.crt", "client.crt", "client.key")]
    for path in paths:
        path.write_text(Path(path.name).read_text(), encoding="utf-8-sig", newline="\r\n")
    with BlockingClient(SECURE, tls=TlsOptions(*map(str, paths)), timeout_s=LIMIT_S) as client:
        assert client.get("absent") is None


def test_server_of_an_unknown_ca_is_rejected() -> None:
    client = BlockingClient(SECURE, tls=TlsOptions("", "client.crt", "client.key"))
    with client, pytest.raises(EtcdError, match="signed by unknown authority"):
        client.get("k", timeout_s=LIMIT_S)


@contextmanager
def in_machine_store(name: str, certificate: bytes) -> Iterator[None]:
    """Add a certificate to a store of the machine for a while. A user's own root store would ask in a dialog."""
    pointer, crypt = ctypes.c_void_p, ctypes.WinDLL("crypt32")
    system_provider, local_machine, x509, add_new, commit = pointer(10), 0x20000, 1, 1, 3
    crypt.CertOpenStore.restype = pointer
    store, added = pointer(crypt.CertOpenStore(system_provider, 0, None, local_machine, name)), pointer()
    assert store
    try:
        add = crypt.CertAddEncodedCertificateToStore
        assert add(store, x509, certificate, len(certificate), add_new, ctypes.byref(added))
        crypt.CertControlStore(store, 0, commit, None)
        assert certificate in [content for content, _, _ in ssl.enum_certificates(name)]
        yield
    finally:
        if added:
            crypt.CertDeleteCertificateFromStore(added)
        crypt.CertCloseStore(store, 0)


GET_WITH_SYSTEM_ROOTS = """
import sys
from quorate.client import BlockingClient, TlsOptions
with BlockingClient(sys.argv[1], tls=TlsOptions("", "client.crt", "client.key")) as client:
    print(client.get("absent"))
"""


@windows_only
@pytest.mark.skipif(os.environ.get("QUORATE_CHANGE_ROOT_STORE") != "1", reason="changes the certificate store")
def test_ca_is_trusted_in_the_root_store_but_not_in_the_store_of_intermediates() -> None:
    authority = ssl.PEM_cert_to_DER_cert(Path("ca.crt").read_text())
    with in_machine_store("CA", authority):
        assert "signed by unknown authority" in run_program(GET_WITH_SYSTEM_ROOTS, SECURE)[1]
    with in_machine_store("ROOT", authority):
        assert run_program(GET_WITH_SYSTEM_ROOTS, SECURE) == ("None", "")


@windows_only
def test_ssl_cert_dir_may_have_a_drive_letter(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "ca.crt").write_bytes(Path("ca.crt").read_bytes())
    monkeypatch.setenv("SSL_CERT_DIR", f"C:\\absent;{tmp_path}")
    assert run_program(GET_WITH_SYSTEM_ROOTS, SECURE) == ("None", "")


def test_snapshot_replaces_an_older_file(client: BlockingClient, tmp_path: Path) -> None:
    client.put("k", LARGE)
    (tmp_path / "db").write_text("older")
    size = client.snapshot(tmp_path / "db")
    content = (tmp_path / "db").read_bytes()
    assert (len(content), is_snapshot(content), os.listdir(tmp_path)) == (size, True, ["db"])


@windows_only
def test_snapshot_keeps_an_older_file_that_is_open(client: BlockingClient, tmp_path: Path) -> None:
    (tmp_path / "db").write_text("older")
    with (tmp_path / "db").open(), pytest.raises(PermissionError):
        client.snapshot(tmp_path / "db")
    assert ((tmp_path / "db").read_text(), os.listdir(tmp_path)) == ("older", ["db"])


@windows_only
def test_second_snapshot_to_the_same_path_leaves_the_first_intact(client: BlockingClient, tmp_path: Path) -> None:
    (tmp_path / "db.part").write_text("left by a crash")
    first = SnapshotFile(str(tmp_path / "db"))
    first.write(LARGE)
    with pytest.raises(BlockingIOError):
        client.snapshot(tmp_path / "db")
    first.write(hashlib.sha256(LARGE).digest())
    first.finish()
    assert is_snapshot((tmp_path / "db").read_bytes())


def test_etcd3_writes_watches_locks_and_saves() -> None:
    files = {"ca_cert": "ca.crt", "cert_cert": "client.crt", "cert_key": "client.key"}
    with etcd3.client("127.0.0.1", TLS_PORT, timeout=LIMIT_S, **files) as client:
        events, cancel = client.watch("k")
        client.put("k", "v", lease=client.lease(60))
        assert (client.get("k")[0], next(events).value) == (b"v", b"v")
        cancel()
        with pytest.raises(etcd3.exceptions.WatchTimedOut):
            client.watch_once("k", timeout=0.3)
        with client.lock("lock") as lock:
            assert lock.is_acquired()
        client.snapshot(saved := io.BytesIO())
        assert is_snapshot(saved.getvalue())


@contextmanager
def interrupted() -> Iterator[None]:
    """Expect that Ctrl+C stops a block that would otherwise wait for LIMIT_S. Windows handles it in another thread."""
    timer = threading.Timer(1, signal.raise_signal, [signal.SIGINT])
    previous = signal.signal(signal.SIGINT, signal.default_int_handler)
    begun_s = time.monotonic()
    try:
        with pytest.raises(KeyboardInterrupt):  # noqa: PT012
            timer.start()
            yield
    finally:
        timer.cancel()
        signal.signal(signal.SIGINT, previous)
    assert time.monotonic() - begun_s < LIMIT_S / 2


@windows_only
def test_ctrl_c_interrupts_the_wait_for_a_lock_and_leaves_the_queue(client: BlockingClient) -> None:
    with BlockingClient(PLAIN, timeout_s=LIMIT_S) as other, other.lock("lock") as held:
        with interrupted():
            client.lock("lock").acquire(timeout_s=LIMIT_S)
        assert [each.key for each in client.range("lock", prefix=True).kvs] == [held.key]


@windows_only
def test_ctrl_c_interrupts_the_watches_of_etcd3() -> None:
    with etcd3.client("127.0.0.1", PORT, timeout=LIMIT_S) as client:
        with interrupted():
            client.watch_once("k", timeout=LIMIT_S)
        events, cancel = client.watch("k")
        limit = threading.Timer(LIMIT_S, cancel)
        limit.start()
        with interrupted():
            next(events)
        limit.cancel()


def test_blocking_client_leaves_the_programs_signal_wakeup_alone() -> None:
    """Without its wakeup socket, the program's own event loop would not notice Ctrl+C."""
    before = signal.set_wakeup_fd(-1)
    with BlockingClient(PLAIN, timeout_s=LIMIT_S) as client:
        client.get("k")
        assert signal.set_wakeup_fd(before) == -1


@windows_only
def test_program_exits_quietly_without_closing_its_client() -> None:
    program = """
import sys
from quorate.client import BlockingClient
client = BlockingClient(sys.argv[1], timeout_s=30)
watcher, lease = client.watch("k"), client.lease(60)
watcher.ready()
print(lease.lost)
"""
    assert run_program(program, PLAIN) == ("False", "")
