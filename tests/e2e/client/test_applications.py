"""The client inside real programs: web servers, forked workers, green threads and interpreter shutdown."""

import os
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from http.client import HTTPConnection
from pathlib import Path

import pytest

from quorate.client import BlockingClient
from tests.support.forking import SOURCE
from tests.support.oracle import Member, environment, running

pytestmark = pytest.mark.process

TIMEOUT_S = 60
GUNICORN = "-m gunicorn --preload --no-control-socket --workers=2 --bind=fd://{fd} application:wsgi"
SERVERS = {
    "gunicorn-sync": GUNICORN,
    "gunicorn-gevent": f"{GUNICORN} --worker-class=gevent",
    "gunicorn-gevent-patched-first": f"-m gevent.monkey --module {GUNICORN.removeprefix('-m')} --worker-class=gevent",
    "uvicorn": "-m uvicorn --fd={fd} --lifespan=on application:asgi",
    **{method: f"-m application {method} {{fd}}" for method in ("fork", "forkserver", "spawn")},
}
PATCHES = {
    "native": "",
    "gevent": "from gevent import monkey; monkey.patch_all()",
    "eventlet": "import eventlet; eventlet.monkey_patch()",
}
PRELUDE = """
import asyncio, atexit, os, signal, sys, threading, time
from quorate.client import BlockingClient, Client, ClosedError, EtcdError, LeaseLostError
from quorate.compat import etcd3
ENDPOINT = os.environ["ENDPOINT"]
client = BlockingClient(ENDPOINT, timeout_s=30)
def raises(kind, call, text=""):
    try:
        call()
    except kind as error:
        return text in str(error)
"""


@pytest.fixture(scope="module")
def server() -> Iterator[Member]:
    with running("quorate") as member:
        yield member


@contextmanager
def python(server: Member, *args: str, descriptors: tuple[int, ...] = ()) -> Iterator[subprocess.Popen[str]]:
    """Start Python in a process group of its own, and kill the group afterwards."""
    endpoint = server.endpoint.replace("127.0.0.1", "localhost")
    with subprocess.Popen(
        [sys.executable, "-u", *args],
        env=environment({"ENDPOINT": endpoint, "PYTHONPATH": SOURCE}),
        cwd=Path(__file__).parent,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        pass_fds=descriptors,
        start_new_session=True,
    ) as process:
        try:
            yield process
        finally:
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
            sys.stdout.write(process.communicate(timeout=TIMEOUT_S)[0])


def clean_output(process: subprocess.Popen[str], status: int = 0) -> str:
    """Wait until the process and all its children have exited without a traceback, and return their output."""
    output = process.communicate(timeout=TIMEOUT_S)[0]
    assert process.returncode == status
    assert "Traceback" not in output
    return output


def check_program(server: Member, text: str, threads: str = "native") -> None:
    """Run a program, which must print "done"."""
    with python(server, "-c", PATCHES[threads] + PRELUDE + text) as process:
        assert "done" in clean_output(process).splitlines()


def fetch(address: tuple[str, int]) -> str:
    with closing(HTTPConnection(*address, timeout=TIMEOUT_S)) as connection:
        connection.request("GET", "/")
        response = connection.getresponse()
        assert response.status == 200
        return response.read().decode()


@pytest.mark.tier("ci")
@pytest.mark.parametrize("name", SERVERS)
def test_application_survives_member_restart_and_exits_on_sigterm(server: Member, name: str) -> None:
    with socket.create_server(("127.0.0.1", 0)) as listener, BlockingClient(server.endpoint, timeout_s=30) as client:
        client.put("flag", "old")
        address, fd = listener.getsockname(), listener.fileno()
        with python(server, *SERVERS[name].format(fd=fd).split(), descriptors=(fd,)) as process:
            listener.close()
            assert [fetch(address) for _ in range(4)] == ["old True"] * 4
            server.kill()
            server.start()
            client.put("flag", "new")
            until_s = time.monotonic() + TIMEOUT_S
            while [fetch(address) for _ in range(4)] != ["new True"] * 4:
                assert time.monotonic() < until_s
                time.sleep(0.05)
            process.terminate()
            clean_output(process, -signal.SIGTERM if name == "uvicorn" else 0)  # uvicorn raises the signal again
        assert client.range("job/", prefix=True).count == 0


@pytest.mark.tier("ci")
@pytest.mark.parametrize("threads", PATCHES)
def test_child_leaves_parents_lock_lease_and_watch_alone(server: Member, threads: str) -> None:
    program = """
with client, client.lease(60) as lease, client.lock("held") as lock, client.watch("k") as watcher:
    with client.mirror("k", on_change=lambda _: None) as live:
        if os.fork() == 0:
            assert lease.lost and not lock.held
            assert signal.getsignal(signal.SIGTERM) is signal.SIG_DFL
            assert raises(RuntimeError, lease.revoke, "fork")
            assert raises(EtcdError, watcher.next, "fork")
            assert raises(TimeoutError, lambda: lock.acquire(0.2))
            lock.release()
            live.wait_for(client.put("k", "child").header.revision)
            assert live["k"] == b"child"
            sys.exit()
        assert os.wait()[1] == 0
        assert watcher.next().events[0].kv.value == b"child"
        assert client.get(lock.key) and lease.id in client.leases()
print("done")
"""
    check_program(server, program, threads)


def test_child_uses_inherited_asyncio_client(server: Member) -> None:
    program = """
import gc, multiprocessing
async def work(shared, live, lock):
    gc.collect()
    assert raises(EtcdError, live.snapshot, "fork") and not lock.held
    async with shared, live:
        await live.wait_for((await shared.put("a", "child")).header.revision)
async def main():
    async with Client(ENDPOINT, timeout_s=30) as shared, shared.mirror("a") as live, shared.lock("held") as lock:
        context = multiprocessing.get_context("fork")
        child = context.Process(target=lambda: asyncio.run(work(shared, live, lock)))
        child.start()
        child.join()
        await live.wait_for((await shared.put("b", "parent")).header.revision)
        assert live["a"] == b"child" and await shared.get(lock.key)
        child = context.Process(target=signal.pause)
        child.start()
        child.terminate()
        child.join()
asyncio.run(main())
print("done")
"""
    check_program(server, program)


@pytest.mark.tier("ci")
@pytest.mark.parametrize("threads", PATCHES)
def test_child_does_not_own_parents_etcd3_lock_or_watch(server: Member, threads: str) -> None:
    program = """
with etcd3.client(*ENDPOINT.split(":")) as old, old.lock("held") as lock:
    events, cancel = old.watch("e")
    ended = threading.Event()
    old.add_watch_callback("e", lambda response: "fork" in str(response) and ended.set())
    if os.fork() == 0:
        assert not lock.is_acquired() and ended.wait(30)
        assert raises(Exception, lambda: next(events), "fork")
        revision = old.put("e", "child").header.revision
        assert old.watch_once("e", start_revision=revision).value == b"child"
        sys.exit()
    assert os.wait()[1] == 0
    assert lock.is_acquired() and next(events).value == b"child"
print("done")
"""
    check_program(server, program, threads)


@pytest.mark.tier("ci")
@pytest.mark.parametrize("threads", ["gevent", "eventlet"])
def test_green_threads_share_several_clients(server: Member, threads: str) -> None:
    program = """
def count():
    with BlockingClient(ENDPOINT, timeout_s=30) as own, own.lock("counter"):
        client.put("n", str(int(own.get("n").value) + 1))
client.put("n", "0")
workers = [threading.Thread(target=count) for _ in range(5)]
for worker in workers:
    worker.start()
for worker in workers:
    worker.join()
def hold(shared=client.lock("shared")):
    shared.acquire()
    shared.release()
for worker in [(sys.modules.get("eventlet") or sys.modules["gevent"]).spawn(hold) for _ in range(3)]:
    (getattr(worker, "wait", None) or worker.get)()
assert raises(RuntimeError, asyncio.get_running_loop)  # Django refuses queries while a loop is running
client._runner._loop.call_soon_threadsafe(signal.default_int_handler, signal.SIGINT, None)
assert raises(KeyboardInterrupt, lambda: time.sleep(30))
assert client.get("n").value == b"5"
print("done")
"""
    check_program(server, program, threads)


def test_clients_resolve_names_in_atexit(server: Member) -> None:
    program = """
async def read():
    async with Client(ENDPOINT, timeout_s=30) as late:
        await late.get("k")
atexit.register(lambda: (client.get("k"), asyncio.run(read()), print("done")))
"""
    check_program(server, program)


@pytest.mark.tier("ci")
@pytest.mark.parametrize("threads", PATCHES)
def test_destructor_does_not_hang_exit(server: Member, threads: str) -> None:
    program = """
class Service:
    def __del__(self):
        assert raises(ClosedError, lambda: client.get("k"))
        client.close()
        print("done")
service = Service()
still_open = [each.__enter__() for each in (client.mirror("k"), client.watch("k"), client.lease(5))]
"""
    check_program(server, program, threads)


@pytest.mark.parametrize("first_use", ["client.get('other')", "with lock: len(live)"])
def test_inherited_callback_gets_deletions_and_does_not_block_the_first_read(server: Member, first_use: str) -> None:
    program = f"""
client.put("cached/key", "value")
lock, deleted = threading.Lock(), threading.Event()
def on_change(changes):
    with lock:
        if None in changes.values():
            deleted.set()
with client.mirror("cached/", on_change=on_change) as live:
    if not (child := os.fork()):
        BlockingClient(ENDPOINT, timeout_s=30).delete("cached/key")
        {first_use}
        os._exit(not deleted.wait(30))
    sys.exit(os.waitpid(child, 0)[1] != 0)
"""
    with python(server, "-c", PRELUDE + program) as process:
        output, _ = process.communicate(timeout=TIMEOUT_S)
        assert process.returncode == 0, output
