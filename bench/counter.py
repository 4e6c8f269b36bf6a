"""Counts the instructions of running processes without hardware counters, with the Valgrind tool in counter.c."""

import re
import shutil
import subprocess
from pathlib import Path

from bench.kubernetes.processes import BenchmarkError


def output_of(*command: str | Path) -> str:
    """Run a program, and return its output. Raises BenchmarkError."""
    if not shutil.which(command[0]):
        raise BenchmarkError(f"cannot find {command[0]}; on Debian, install valgrind, faketime, gcc and pkg-config")
    result = subprocess.run(command, capture_output=True, text=True, check=False)
    if result.returncode:
        raise BenchmarkError(f"{command[0]} exited with status {result.returncode}: {result.stderr}")
    return result.stdout.strip()


class InstructionCounter:
    """Builds the tool in a folder. A program is counted if its command starts with `launcher`."""

    def __init__(self, folder: Path) -> None:
        preloaded = output_of("valgrind", "--tool=none", "printenv", "LD_PRELOAD").split(":")[0]
        (folder / Path(preloaded).name).symlink_to(preloaded)
        names = ("arch", "valt_load_address")
        arch, address = (output_of("pkg-config", f"--variable={name}", "valgrind") for name in names)
        self._tool = folder / f"counter-{arch}-linux"
        flags = (
            f"-std=c23 -O2 -fno-stack-protector -DVGO_linux -DVGA_{arch} -DVGP_{arch}_linux -static -nostdlib -u _start"
        )
        flags += f" -Wl,-Ttext-segment={address} {output_of('pkg-config', '--cflags', '--libs', 'valgrind')}"
        output_of("gcc", "-o", self._tool, Path(__file__).with_suffix(".c"), *flags.split())
        self._address = int(re.findall(r"(\w+) B instruction_count", output_of("nm", self._tool))[0], 16)
        self.launcher = ["env", f"VALGRIND_LIB={folder}", "valgrind", "--tool=counter", "--quiet", "--vgdb=no"]
        # With chasing, Valgrind would merge branches, and instructions that a branch skips would count.
        self.launcher += ["--vex-guest-chase=no", "--trace-children=yes"]

    def read(self, pid: int) -> int:
        """Return the instructions that all threads of a descendant of this process have executed."""
        if not self._tool.samefile(f"/proc/{pid}/exe"):
            raise BenchmarkError(f"process {pid} does not run under the instruction counter")
        with open(f"/proc/{pid}/mem", "rb", buffering=0) as memory:
            memory.seek(self._address)
            return int.from_bytes(memory.read(8), "little")
