"""Install the package into this Python's environment with pip, and print the progress: `make build`.

Arguments for pip, such as a wheel, take the place of the checkout.
"""

import subprocess
import sys
import sysconfig
import time
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
PROGRESS_PREFIXES = ("quorate: ", "Collecting ", "Building ", "Successfully ")


def main() -> int:
    command = [sys.executable, "-m", "pip", "install", "-v", "--disable-pip-version-check", *(sys.argv[1:] or [ROOT])]
    start = time.monotonic()
    log = []
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as pip:
        assert pip.stdout is not None
        for line in pip.stdout:
            log.append(line)
            if line.strip().startswith(PROGRESS_PREFIXES):
                print(f"{time.monotonic() - start:4.0f} s  {line.strip()}", flush=True)
    if pip.returncode:
        print("".join(log), file=sys.stderr)
        return pip.returncode
    # pip has not removed a version that was installed under another name.
    cleanup = Path(sysconfig.get_path("platlib"), "quorate", "_cleanup.py")
    return subprocess.call([sys.executable, "-I", cleanup])


if __name__ == "__main__":
    raise SystemExit(main())
