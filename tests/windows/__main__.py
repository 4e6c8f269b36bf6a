"""Start a member with a plaintext port and a mutual TLS port, and run `checks.py` against it.

python -m tests.windows [--python COMMAND] [--pytest OPTIONS] SERVER [ARGUMENT ...]
"""

import argparse
import os
import shlex
import shutil
import socket
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

import trustme

START_S = 60
CHECKS_S = 600


def free_ports(count: int) -> list[int]:
    with ExitStack() as stack:
        return [stack.enter_context(socket.create_server(("127.0.0.1", 0))).getsockname()[1] for _ in range(count)]


def write_certificates(folder: Path) -> None:
    authority = trustme.CA()
    authority.cert_pem.write_to_path(folder / "ca.crt")
    for name in ("server", "client"):
        pair = authority.issue_cert("127.0.0.1", "localhost")
        pair.cert_chain_pems[0].write_to_path(folder / f"{name}.crt")
        pair.private_key_pem.write_to_path(folder / f"{name}.key")


def is_healthy(url: str) -> bool:
    with suppress(OSError), urllib.request.build_opener(urllib.request.ProxyHandler({})).open(f"{url}/health", None, 5):
        return True
    return False


@contextmanager
def member(command: list[str], folder: Path) -> Iterator[dict[str, str]]:
    """Run a member, and yield the variables that tell the tests its ports."""
    plain, secure, peer = free_ports(3)
    url, peer_url = f"http://127.0.0.1:{plain}", f"http://127.0.0.1:{peer}"
    flags = {
        "data-dir": folder / "data",
        "listen-client-urls": f"{url},https://127.0.0.1:{secure}",
        "advertise-client-urls": url,
        "listen-peer-urls": peer_url,
        "initial-advertise-peer-urls": peer_url,
        "initial-cluster": f"default={peer_url}",
        "cert-file": folder / "server.crt",
        "key-file": folder / "server.key",
        "trusted-ca-file": folder / "ca.crt",
    }
    words = [*command, *(f"--{name}={value}" for name, value in flags.items())]
    env = {name: value for name, value in os.environ.items() if not name.startswith("ETCD")}
    with (folder / "log").open("wb") as log, subprocess.Popen(words, env=env, stdout=log, stderr=log) as process:
        try:
            until_s = time.monotonic() + START_S
            while not is_healthy(url):
                if process.poll() is not None or time.monotonic() > until_s:
                    sys.exit(f"the member did not start:\n{(folder / 'log').read_text(errors='replace')}")
                time.sleep(0.1)
            yield {"PLAIN_PORT": str(plain), "TLS_PORT": str(secure)}
        finally:
            process.kill()


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--python", type=shlex.split, default=[sys.executable], help="runs the tests")
    parser.add_argument("--pytest", type=shlex.split, default=[], help="further options of pytest")
    parser.add_argument("server", nargs=argparse.REMAINDER, help="the command that starts a member")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as name:
        folder = Path(name)
        write_certificates(folder)
        shutil.copy(Path(__file__).with_name("checks.py"), folder)  # away from the configuration of the other tests
        command = [*options.python, "-m", "pytest", "-q", "-rs", "--basetemp=tmp", *options.pytest, "checks.py"]
        with member(options.server, folder) as ports:
            env = {**os.environ, **ports}
            return subprocess.run(command, cwd=folder, env=env, check=False, timeout=CHECKS_S).returncode


sys.exit(main())
