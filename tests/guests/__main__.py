"""Boot a guest, and show its console. The exit status is 0 only if its checks have passed."""

import argparse
import os
import subprocess
import sys
import tempfile
from pathlib import Path

from tests.guests import disk

PASSED = "All checks in the guest passed."
TIMEOUT = "60m"
# The emulator, and the kernel's arguments. A login prompt would take the console away from the checks.
GUESTS = {
    "amd64": (
        "qemu-system-x86_64 -M q35 -cpu Westmere",
        "console=ttyS0 systemd.wants=check.service systemd.mask=getty.target",
    ),
    "arm64": ("qemu-system-aarch64 -M virt -cpu neoverse-n1", "console=ttyAMA0"),
}
# With -icount, the guest's clock counts instructions, so a busy host causes no timeouts in the guest.
MACHINE = "-accel tcg -icount shift=1 -nodefaults -nic none -smp 1 -m 1G -display none -serial stdio"
FASTER_KERNEL = "quiet norandmaps mitigations=off cryptomgr.notests"


def boot(guest: str, system: Path, image: Path) -> bool:
    """Run a guest until it powers off, and return whether its checks have passed."""
    emulator, arguments = GUESTS[guest]
    command = f"timeout --foreground --verbose {TIMEOUT} {emulator} {MACHINE}".split()
    command += ["-kernel", f"{system}/kernel", "-initrd", f"{system}/initrd", "-append", f"{arguments} {FASTER_KERNEL}"]
    command += ["-drive", f"if=virtio,format=raw,cache=unsafe,file={image}"]
    passed = False
    with subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, errors="replace") as process:
        for line in process.stdout:
            print(line, end="", flush=True)
            passed |= PASSED in line
            if "end Kernel panic" in line:
                process.terminate()
    return passed and process.returncode == 0


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m tests.guests", description=__doc__)
    parser.add_argument("guest", choices=GUESTS)
    parser.add_argument("cache", type=Path, help="the folder into which `make guests` downloads")
    args = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="quorate-guest-") as folder:
        print(f"{args.guest}: building the disk", flush=True)
        image = disk.build(args.guest, args.cache, Path(os.environ["QUORATE_ETCD"]).parent, Path(folder))
        print(f"{args.guest}: booting", flush=True)
        if not boot(args.guest, args.cache / f"guest-{args.guest}", image):
            sys.exit(f"The checks in the guest {args.guest} failed; its console is above.")


if __name__ == "__main__":
    main()
