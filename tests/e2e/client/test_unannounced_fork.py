"""The client after a fork that runs none of Python's at-fork handlers, as in uWSGI."""

import os
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from http.client import HTTPConnection
from pathlib import Path

import pytest

from quorate.testing import EmbeddedMember
from tests.support.oracle import environment

TIMEOUT_S = 60
UWSGI = Path(sys.executable).with_name("uwsgi")  # of the package pyuwsgi

# Each check is the first thing that a new child does, so no earlier call has noticed the fork.
PROGRAM = """
import asyncio, concurrent.futures.thread, logging, os, random, signal, sys, threading, time, traceback
os.register_at_fork = lambda **_: None
from quorate.client import BlockingClient, Client, EtcdError, LeaseLostError
from quorate.compat import etcd3

def raises(kind, call, text=""):
    try:
        call()
    except kind as error:
        return text in str(error)

def in_children(*checks):
    for check in checks:
        if (child := os.fork()) == 0:
            signal.alarm(20)
            try:
                os._exit(0 if eval(check) else 1)
            finally:
                traceback.print_exc()
                os._exit(2)
        assert os.waitpid(child, 0)[1] == 0, check

def in_threads(call):
    with concurrent.futures.ThreadPoolExecutor(8) as pool:
        return all(pool.map(lambda _: call(), range(8)))

def new_lock_stays_held():
    lock = BlockingClient(ENDPOINT).lock(str(os.getpid()))
    lock.acquire()
    return client.get("k") and lock.held

ENDPOINT = sys.argv[1]
client = BlockingClient(ENDPOINT, timeout_s=20)
client.put("k", "old")
"""
BLOCKING = """
with client.lease(60) as lease, client.lock("a") as lock, client.watch("w") as watcher, client.mirror("k") as live:
    in_children(
        "client.get('k')",
        "in_threads(lambda: client.get('k'))",
        "new_lock_stays_held()",
        "not lock.held", "lock.lost", "not lock.key", "not lock.revision",
        "raises(TimeoutError, lambda: lock.acquire(0.1))",
        "not lock.release()",
        "raises(LeaseLostError, lambda: lock.__exit__(None, None, None))",
        "lease.lost", "lease.left_s == 0",
        "raises(RuntimeError, lease.revoke, 'fork')",
        "raises(EtcdError, watcher.next, 'fork')",
        "live['k'] and live._runner._thread.is_alive() and live._mirror._inherited",
        "not live.__exit__(None, None, None) and raises(EtcdError, live.snapshot)",
        "not client.close()",
    )
    if (child := os.fork()) == 0:
        signal.raise_signal(signal.SIGTERM)
        os._exit(0)
    assert os.waitpid(child, 0)[1] == signal.SIGTERM
    client.put("w", "v")
    assert watcher.next(20).events and client.get(lock.key) and lease.id in client.leases()
"""
ASYNCIO = """
async def enter():
    global lease, lock, watcher, live
    lease, lock = await shared.lease(60), shared.lock("a")
    await lock.acquire()
    watcher, live = await shared.watch("w").__aenter__(), await shared.mirror("k").__aenter__()

async def reopen():
    async with live:
        return await shared.get("k") and live["k"]

shared, loop = Client(ENDPOINT, timeout_s=20), asyncio.new_event_loop()
loop.run_until_complete(enter())
threading.Thread(target=loop.run_forever, daemon=True).start()
asyncio.run_coroutine_threadsafe(shared.get("k"), loop).result()
in_children(
    "not lock.held",
    "asyncio.run(shared.get('k'))",
    "not asyncio.run(shared.lease(60)).lost",
    "raises(TimeoutError, lambda: asyncio.run(lock.acquire(0.1)))",
    "not asyncio.run(lock.release())",
    "raises(RuntimeError, lambda: asyncio.run(lease.revoke()), 'fork')",
    "not asyncio.run(lease.leave())",
    "not asyncio.run(lease.close())",
    "raises(EtcdError, lambda: asyncio.run(watcher.next()), 'fork')",
    "raises(EtcdError, live.snapshot, 'fork')",
    "asyncio.run(reopen())",
    "not asyncio.run(shared.close())",
)
assert client.get(lock.key) and lease.id in client.leases()
"""
ETCD3 = """
revision = client.get("k").mod_revision
with etcd3.client(*ENDPOINT.split(":")) as old, old.lock("a") as lock:
    events, cancel = old.watch("w")
    in_children(
        "old.get('k')[0]",
        "not lock.release()",
        "not lock.is_acquired()",
        "raises(ValueError, lock.refresh)",
        "raises(Exception, lambda: next(events), 'fork')",
        "old.watch_once('k', start_revision=revision)",
        "not old.close()",
    )
    assert lock.is_acquired()
"""


@pytest.mark.parametrize("checks", [BLOCKING, ASYNCIO, ETCD3], ids=["blocking", "asyncio", "etcd3"])
def test_first_use_in_the_child_notices_the_fork(etcd: EmbeddedMember, checks: str) -> None:
    command = [sys.executable, "-c", PROGRAM + checks, etcd.endpoint]
    done = subprocess.run(command, env=environment(), capture_output=True, text=True, check=False, timeout=TIMEOUT_S)
    assert done.returncode == 0, done.stderr


def fetch(address: tuple[str, int]) -> str:
    with closing(HTTPConnection(*address, timeout=TIMEOUT_S)) as connection:
        connection.request("GET", "/")
        return connection.getresponse().read().decode()


@contextmanager
def uwsgi(flags: str, etcd: EmbeddedMember) -> Iterator[tuple[str, int]]:
    """Serve `application.py`, and yield its address."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        address, fd = listener.getsockname(), listener.fileno()
        options = f"--http-socket=fd://{fd} --processes=2 --need-app --module=application:wsgi {flags}"
        with subprocess.Popen(
            [UWSGI, *options.split()],
            env=environment({"ENDPOINT": etcd.endpoint}),
            cwd=Path(__file__).parent,
            stdin=subprocess.DEVNULL,
            pass_fds=(fd,),
            start_new_session=True,
        ) as process:
            try:
                listener.close()
                yield address
            finally:
                os.killpg(process.pid, signal.SIGKILL)


@pytest.mark.parametrize("flags", ["", "--master", "--master --threads=4", "--master --py-call-uwsgi-fork-hooks"])
@pytest.mark.tier("ci")
def test_clients_created_at_import_work_in_uwsgi_workers(etcd: EmbeddedMember, flags: str) -> None:
    with etcd.client(timeout_s=30) as client:
        client.put("flag", "old")
        with uwsgi(flags, etcd) as address:
            assert [fetch(address) for _ in range(8)] == ["old True"] * 8
            client.put("flag", "new")
            until_s = time.monotonic() + TIMEOUT_S
            while [fetch(address) for _ in range(8)] != ["new True"] * 8:
                assert time.monotonic() < until_s


TICKER = """
import threading

def tick():
    timer = threading.Timer(0.005, tick)
    timer.daemon = True
    timer.start()

tick()
"""


@pytest.mark.tier("release")
def test_uwsgi_master_keeps_forking_while_it_starts_threads(etcd: EmbeddedMember, tmp_path: Path) -> None:
    """A fork holds a lock that a new thread needs."""
    (tmp_path / "ticker.py").write_text(TICKER)
    flags = f"--master --py-call-uwsgi-fork-hooks --shared-import={tmp_path}/ticker.py"
    with etcd.client(timeout_s=30) as client:
        client.put("flag", "old")
        with uwsgi(f"{flags} --max-requests=1 --min-worker-lifetime=0 --forkbomb-delay=0", etcd) as address:
            assert [fetch(address) for _ in range(10)] == ["old True"] * 10
