"""One member in a container of the image."""

import os
import subprocess
from concurrent.futures import ThreadPoolExecutor

import pytest

from quorate.client import BlockingClient, EtcdError
from tests.containers.shell import sh
from tests.support.oracle import ROOT, upstream_binary
from tests.support.waiting import until

pytestmark = pytest.mark.usefixtures("containers")

VOLUME = "--volume=data:/var/lib/etcd --env=ETCD_NAME=m1"
WITH_FLAG = "quorate etcd --auto-compaction-retention=1h"
# A pod's `command` replaces the entry point.
COMMANDS = ["quorate", "--entrypoint=etcd quorate:kubernetes", "--entrypoint=/usr/local/bin/etcd quorate"]


def start(args: str) -> None:
    """Start a member on the sandbox's loopback address, and wait until it is healthy."""
    sh(f"podman run -d --name=member --network=host {args}")
    sh(f"until {upstream_binary('etcdctl')} endpoint health; do podman exec member true; done")


def stop() -> None:
    sh("podman stop --time=30 member")
    assert sh("podman inspect --format={{.State.ExitCode}} member") == "0"
    sh("podman rm member")


@pytest.mark.parametrize("first", ["quorate", "--env=ETCD_DATA_DIR=/var/lib/etcd quorate"], ids=["new", "released"])
def test_every_command_finds_the_data_of_a_volume(first: str) -> None:
    commands = [first, WITH_FLAG, "quorate", "quorate quorate server", "upstream-etcd", "quorate:kubernetes"]
    for number, command in enumerate(commands):
        start(f"{VOLUME} {command}")
        assert len(sh("podman exec member etcdctl get --prefix --keys-only key").split()) == number, command
        sh(f"podman exec member etcdctl put key{number} value")
        stop()


@pytest.mark.parametrize(
    "user", ["", "--user=123456:0", "--user=1001:1001 --tmpfs=/data:mode=777 --env=ETCD_DATA_DIR=/data/etcd"]
)
def test_member_runs_as_any_user_with_a_read_only_root(user: str) -> None:
    start(f"--read-only --read-only-tmpfs=false --cap-drop=all --passwd=false {user} quorate")
    sh("podman exec member sh -ec 'etcdctl put key value; etcdctl defrag'")
    stop()


@pytest.mark.parametrize("command", COMMANDS)
def test_sigterm_while_python_starts_stops_the_container(command: str) -> None:
    sh(f"podman run -d --name=member --network=none --cpus=0.1 {command}")
    # No PID 1 can have a handler while it is still being loaded, so wait until the interpreter's process exists.
    sh("until pgrep -f '^/opt/quorate/(bin/python|libexec/etcd)'; do sleep 0.01; done")
    stop()


@pytest.mark.parametrize("command", COMMANDS)
def test_orphans_are_reaped(command: str) -> None:
    start(command)
    orphan = sh("""podman exec member sh -c 'sh -c "sleep 0.2 & echo \\$!"; sleep 0.5'""")
    assert orphan.isdigit()
    until(lambda: orphan not in sh("podman exec member ls /proc").split())


def test_json_gateway_works_with_the_python_of_the_image() -> None:
    start("quorate")
    sh("""curl -fsS 127.0.0.1:2379/v3/kv/put -d '{"key": "YQ==", "lease": 0, "value": "Yg=="}'""")
    assert sh("podman exec member etcdctl get a --print-value-only") == "b"


@pytest.mark.parametrize("image", ["quorate", "quorate:kubernetes"])
def test_image_passes_the_smoke_test_of_make_image_check(image: str) -> None:
    kind = "interpreted" if os.environ.get("QUORATE_PURE") == "1" else "compiled"
    sh(f"podman run --rm -i --network=none {image} python - {kind} <'{ROOT}/tools/smoke.py'")


def test_failed_start_keeps_its_exit_status() -> None:
    assert sh("podman run --rm --network=none quorate etcd --no-such-flag || echo $?") == "2"


def test_commands_compile_no_module() -> None:
    start("quorate:kubernetes")  # as root, Python writes the bytecode that is missing
    sh("podman exec member sh -ec 'etcdctl endpoint health; etcdutl version; quorate certs m1'")
    assert [line for line in sh("podman diff member").splitlines() if line.endswith(".pyc")] == []


def test_image_has_tracing_and_shell_tools_but_no_simulator() -> None:
    run = "podman run --rm --network=none quorate"
    assert sh(f"{run} id -u") == "10001"
    sh(f"{run} which sleep sh mv tar /usr/local/bin/{{etcd,etcdctl,etcdutl,quorate}}")
    sh(f"{run} python -c 'import opentelemetry.exporter.otlp.proto.grpc.trace_exporter, uvicorn, yaml._yaml'")
    assert sh(f"{run} find /opt/quorate -name sim -o -name pip -o -name '*.pyx'") == ""


def test_member_with_256_mb_survives_large_lists_and_writes() -> None:
    def list_keys(_: int) -> str:
        """Return the error, if any."""
        command = [upstream_binary("etcdctl"), "--command-timeout=5m", "get", "--prefix", "/list/", "-w", "protobuf"]
        done = subprocess.run(command, capture_output=True, check=False)
        assert done.returncode or len(done.stdout) > 20_000_000
        return done.stderr.decode() if done.returncode else ""

    def put(number: int) -> bool:
        """Return False if the member refuses the write because it is busy."""
        try:
            client.put(f"/large/{number % 20}", bytes(100_000))
        except EtcdError as error:
            if "too many requests" not in str(error):
                raise
            return False
        return True

    start("--memory=256m --memory-swap=256m quorate")
    with BlockingClient("127.0.0.1:2379", timeout_s=60) as client, ThreadPoolExecutor(64) as pool:
        list(pool.map(lambda number: client.put(f"/list/{number}", bytes(2000)), range(10_000)))
        errors = list(pool.map(list_keys, range(64)))
        assert "" in errors
        assert [error for error in errors if error and "ResourceExhausted" not in error] == []
        list(pool.map(lambda number: until(lambda: put(number), 120), range(3000)))
    assert list_keys(0) == ""
    stop()
