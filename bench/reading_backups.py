"""Measure the commands that read a backup with --from, beside upstream's `etcdutl snapshot restore`.

An upstream member is filled until its database has the size. Values are Base64 text of which half repeats, and a
fifth of the puts rewrite 200 keys. `prefix` is one of 100 namespaces. `undo` plans against that member, and `console`
is timed until it has listed the first level of keys. Memory is the peak of RssAnon. The files are cached.

It needs Linux, and free space for six times the size in $TMPDIR.
"""

import argparse
import base64
import gzip
import os
import random
import shutil
import subprocess
import time
import zipfile
from compression import zstd
from contextlib import closing, suppress
from pathlib import Path
from threading import Thread
from typing import IO

from bench.backup import ENVIRONMENT, QUORATE, agent
from bench.kubernetes.processes import workspace
from quorate.client import BlockingClient, ops
from tests.e2e.console.serving import Console
from tests.support.oracle import Member, upstream_binary

SOURCES = ("db", "gz", "zst", "zip", "archive")
PREFIX, HOT_KEY, BATCH = "--prefix=/registry/pods/namespace-7/", "/registry/configmaps/default/status", 1000
COMMANDS = {
    "export prefix": ["export", PREFIX],
    "export all": ["export", "--all-keys"],
    "history": ["history", HOT_KEY],
    "du": ["du"],
    "undo prefix": ["undo", PREFIX, "--dry-run"],
    "console": ["console", "--no-browser"],
}


def fill(member: Member, size: int, value_bytes: int) -> int:
    """Write until the database has a size, and return the revision."""
    rng = random.Random(1)

    def put(key: str):
        return ops.put(key, 2 * base64.b64encode(rng.randbytes(value_bytes * 3 // 8)))

    def pod() -> str:
        return f"/registry/pods/namespace-{rng.randrange(100)}/web-{rng.getrandbits(64):016x}"

    with BlockingClient(member.endpoint, timeout_s=600) as client:
        rewritten = [HOT_KEY, *[pod() for _ in range(BATCH // 5 - 1)]]
        while (status := client.status()).dbSize < size:
            client.txn([], map(put, [*rewritten, *[pod() for _ in range(BATCH - len(rewritten))]]))
        return status.header.revision


def compress(snapshot: Path, kind: str) -> None:
    target = snapshot.with_suffix(f".{kind}")
    if kind == "zip":
        with zipfile.ZipFile(target, "w", zipfile.ZIP_DEFLATED, compresslevel=1) as archive:
            archive.write(snapshot, "snapshot")
    else:
        with snapshot.open("rb") as old, gzip.open(target, "wb", 1) if kind == "gz" else zstd.open(target, "wb") as new:
            shutil.copyfileobj(old, new, 1 << 20)


def first_page(process: subprocess.Popen[str], output: IO[str]) -> None:
    console = Console(output)
    console.enter()
    assert console.get("level")["entries"]
    process.terminate()


def measure(*command: object) -> str:
    """Run a command, and return its seconds, its CPU seconds and its anonymous MB."""
    is_console, begun_s, peak_kib = "console" in command, time.monotonic(), 0
    output = subprocess.PIPE if is_console else subprocess.DEVNULL
    with subprocess.Popen(
        list(map(str, command)), env=ENVIRONMENT, stdout=output, stderr=subprocess.PIPE, text=True
    ) as process:
        if is_console:
            Thread(target=first_page, args=(process, process.stdout), daemon=True).start()
        while not (ended := os.wait4(process.pid, os.WNOHANG))[0]:
            with suppress(IndexError):  # it has just exited
                status = Path(f"/proc/{process.pid}/status").read_text()
                peak_kib = max(peak_kib, int(status.split("RssAnon:")[1].split()[0]))
            time.sleep(0.02)
        assert not ended[1] or (is_console and ended[1] in (15, 143 << 8)), process.stderr.read()
    cpu_s = ended[2].ru_utime + ended[2].ru_stime
    return f"{time.monotonic() - begun_s:6.1f} s {cpu_s:6.1f} s CPU {peak_kib * 1024 / 1e6:5.0f} MB"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--megabytes", type=int, default=2000, help="size of the snapshot")
    parser.add_argument("--value-bytes", type=int, default=2500)
    parser.add_argument("--sources", nargs="+", choices=SOURCES, default=SOURCES)
    args = parser.parse_args()
    flags = ["--unsafe-no-fsync", f"--max-txn-ops={BATCH}", "--max-request-bytes=10000000"]
    with workspace() as folder, closing(Member("upstream", flags=[*flags, f"--quota-backend-bytes={2**34}"])) as member:
        revision, snapshot = fill(member.start(), args.megabytes * 10**6, args.value_bytes), folder / "backup.db"
        save = [upstream_binary("etcdctl"), f"--endpoints={member.endpoint}", "snapshot", "save", snapshot]
        subprocess.run(save, check=True, capture_output=True)
        print(f"{snapshot.stat().st_size / 1e6:.0f} MB, {(revision - 1) * BATCH} values of {args.value_bytes} bytes")
        for _ in range(2):
            restore = [upstream_binary("etcdutl"), "snapshot", "restore", snapshot, f"--data-dir={folder}/restored"]
            print(f"{'db':8}{'etcdutl restore':16}{measure(*restore)}", flush=True)
            shutil.rmtree(folder / "restored")
        for kind in args.sources:
            source = snapshot.with_suffix(f".{kind}")
            if kind == "archive":
                with agent(member, source):
                    pass
            elif kind != "db":
                compress(snapshot, kind)
            for name in COMMANDS if kind == "db" else ["du"]:  # only opening the source differs
                words = [*COMMANDS[name], f"--from={source}", f"--endpoints={member.endpoint}"]
                print(f"{kind:8}{name:16}{measure(QUORATE, *words, '--command-timeout=10m')}", flush=True)


if __name__ == "__main__":
    main()
