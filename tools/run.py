"""`make run` before the package is compiled: start a member without waiting for the compiler.

The member runs interpreted from the source tree, while the package compiles at the lowest priority. Then the member is
restarted, compiled, on the same data.
"""

import contextlib
import os
import signal
import subprocess
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
ETCD = str(Path(sys.executable).parent / "etcd")


def main() -> None:
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    # Install the package uncompiled first, so that the commands are available immediately.
    subprocess.run(["make", "build", "QUORATE_PURE=1"], cwd=ROOT, check=True)
    log("starting an interpreted member; it restarts in a few minutes, when the package is compiled")
    member = subprocess.Popen([ETCD], env=os.environ | {"PYTHONPATH": str(ROOT / "src")}, process_group=0)
    try:
        if not compile_in_background(member):
            sys.exit(member.wait())
    except KeyboardInterrupt:
        stop(member)
        return
    log("compiled; restarting the member")
    stop(member)
    os.execv(ETCD, [ETCD])


def compile_in_background(member: subprocess.Popen[bytes]) -> bool:
    """Compile the package while the member runs. Return False if the build fails or the member exits."""
    compiling = subprocess.Popen(["nice", "-n", "19", "make", "build"], cwd=ROOT, process_group=0)
    try:
        while compiling.poll() is None:
            with contextlib.suppress(subprocess.TimeoutExpired):
                member.wait(timeout=1)
                return False
    finally:
        stop(compiling)
    if compiling.returncode:
        log("failed to compile the package; the member keeps running interpreted")
    return compiling.returncode == 0


def stop(process: subprocess.Popen[bytes]) -> int:
    """Stop a process and its process group, and return its exit status."""
    if process.poll() is None:
        os.killpg(process.pid, signal.SIGTERM)
    return process.wait()


def log(text: str) -> None:
    print(f"quorate: {text}", flush=True)


if __name__ == "__main__":
    main()
