"""Smoke test of the package that is installed for this Python: start a member with mutual TLS, put, watch, stop.

    python tools/smoke.py interpreted|compiled

The argument says which kind of build must be installed. `make install-check` and `make image-check` run this.
"""

import re
import signal
import socket
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path

from quorate.client import BlockingClient, TlsOptions
from quorate.server.consensus import raft_loop

BIN = Path(sys.executable).parent
TIMEOUT_S = 60
PROBLEM = re.compile(r"^.*(?:internal error; |runs in pure Python).*", re.MULTILINE)


def expect(what: str, found: object, wanted: object) -> None:
    if found != wanted:
        raise SystemExit(f"smoke test failed: {what} is {found!r}, expected {wanted!r}")


def free_endpoints(count: int) -> list[str]:
    with ExitStack() as stack:
        sockets = [stack.enter_context(socket.create_server(("127.0.0.1", 0))) for _ in range(count)]
        return [f"127.0.0.1:{each.getsockname()[1]}" for each in sockets]


def member_command(name: str, client: str, peers: dict[str, str]) -> list[str]:
    cluster, peer = ",".join(f"{each}=https://{url}" for each, url in peers.items()), peers[name]
    return [
        str(BIN / "etcd"), f"--name={name}", "--data-dir=data", f"--initial-cluster={cluster}",
        f"--listen-client-urls=https://{client}", f"--advertise-client-urls=https://{client}",
        f"--listen-peer-urls=https://{peer}", f"--initial-advertise-peer-urls=https://{peer}",
        "--cert-file=server.pem", "--key-file=server-key.pem", "--trusted-ca-file=ca.pem", "--client-cert-auth",
        "--peer-cert-file=peer.pem", "--peer-key-file=peer-key.pem", "--peer-trusted-ca-file=peer-ca.pem",
    ]  # fmt: skip


def wait_until_ready(member: subprocess.Popen[bytes], log: Path) -> None:
    deadline = time.monotonic() + TIMEOUT_S
    while b"ready to serve client requests" not in log.read_bytes():
        if member.poll() is not None or time.monotonic() > deadline:
            raise SystemExit("the member did not start")
        time.sleep(0.1)


def put_and_watch(endpoint: str, folder: Path) -> None:
    """Write with etcdctl, and see the event with the client library."""
    ca, cert, key = (str(folder / name) for name in ("ca.pem", "client.pem", "client-key.pem"))
    etcdctl = [
        str(BIN / "etcdctl"),
        f"--endpoints=https://{endpoint}",
        f"--cacert={ca}",
        f"--cert={cert}",
        f"--key={key}",
    ]
    etcdctl += [f"--dial-timeout={TIMEOUT_S}s", f"--command-timeout={TIMEOUT_S}s"]
    with BlockingClient(f"https://{endpoint}", tls=TlsOptions(ca, cert, key), timeout_s=TIMEOUT_S) as client:
        revision = client.put("key", "from the client").header.revision
        with client.watch("key", start_revision=revision + 1) as watcher:
            expect("the output of put", subprocess.check_output([*etcdctl, "put", "key", "from etcdctl"]), b"OK\n")
            events = watcher.next(timeout_s=TIMEOUT_S).events
            expect("the watch response", [event.kv.value for event in events], [b"from etcdctl"])


def main() -> int:
    if sys.argv[1:] not in (["interpreted"], ["compiled"]):
        print(__doc__, file=sys.stderr)
        return 2
    expect("the build", "interpreted" if str(raft_loop.__file__).endswith(".py") else "compiled", sys.argv[1])
    with tempfile.TemporaryDirectory() as scratch:
        subprocess.run([BIN / "quorate", "certs", f"--dir={scratch}", "m1"], check=True, stdout=subprocess.DEVNULL)
        folder = Path(scratch, "m1")
        log = folder / "log"
        client, peer = free_endpoints(2)
        with log.open("wb") as output:
            command = member_command("m1", client, {"m1": peer})
            member = subprocess.Popen(command, cwd=folder, stdout=output, stderr=output)
        try:
            wait_until_ready(member, log)
            put_and_watch(client, folder)
            member.terminate()
            expect("the exit status after SIGTERM", member.wait(TIMEOUT_S), -signal.SIGTERM)
            expect("the list of logged problems", PROBLEM.findall(log.read_text()), [])
        except BaseException:
            print(log.read_text(errors="replace")[-4000:], file=sys.stderr)
            raise
        finally:
            member.kill()
            member.wait()
    print(f"smoke test passed: Python {sys.version.split()[0]}, {sys.argv[1]}")
    return 0


if __name__ == "__main__":
    raise SystemExit(main())
