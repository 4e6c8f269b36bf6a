"""Run the test suites on all cores. Further arguments are passed to pytest.

python tools/test.py            `make test`: the quick tests. Everything runs from the source tree, interpreted.
python tools/test.py --long     `make check`: the long tests and all that start a member, with compiled members.
                                Also the tests in COMPILED, which import the compiled modules themselves.

If the arguments name paths, all tests there run, whether they are quick or long.
"""

from __future__ import annotations

import argparse
import os
import subprocess
import sys
import tempfile
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
# These tests have only simulated clocks, so it does not matter how long they wait for a core.
SIMULATED_PACKAGES = ("server", "mvcc", "raft", "wire", "lease", "auth", "gateway")
SIMULATED = ("tests/sim", *(f"tests/unit/{package}" for package in SIMULATED_PACKAGES))
STORAGE = "tests/unit/storage"
COMPILED = (*SIMULATED, STORAGE)
LONG = ("-m", "long or process", *(f"--ignore={path}" for path in COMPILED))
CORES = os.cpu_count() or 1
LONG_WORKERS = CORES + 4  # these tests often wait for timeouts, so one worker per core would leave the cores idle
NO_TESTS = 5  # the exit status of pytest if it has selected no test
IMPORT_INSTALLED = ("-o", "pythonpath=.")
# pytest's options whose value can look like a path under tests/
OPTIONS_WITH_VALUE = ("-k", "-m", "--ignore", "--ignore-glob", "--deselect", "--confcutdir", "--rootdir", "--junitxml")


def main() -> int:
    arguments = sys.argv[1:]
    paths = named_paths(arguments)
    os.environ["PYTHONHASHSEED"] = "random"
    if arguments[:1] != ["--long"]:
        os.environ.pop("QUORATE_ETCD", None)
        os.environ["PYTHONPATH"] = str(ROOT / "src")  # also for the installed commands
        return pytest(CORES + 1, *([] if paths else ["-m", "not long"]), *arguments)
    del arguments[0]
    os.environ["QUORATE_ETCD"] = str(Path(sys.executable).with_name("etcd"))
    if paths:
        options = IMPORT_INSTALLED if all(each.startswith(COMPILED) for each in paths) else ()
        return pytest(CORES + 1, *options, *arguments)
    if not arguments:  # with options such as --pdb or --junitxml, two runs cannot overlap
        return check_everything()
    first = pytest(LONG_WORKERS, *LONG, *arguments)
    print("Running the core packages' tests with the compiled modules:", flush=True)
    second = pytest(CORES, *IMPORT_INSTALLED, *COMPILED, *arguments)
    return max({first, second} - {NO_TESTS}, key=abs, default=NO_TESTS)


def check_everything() -> int:
    """Run all of `make check`. The simulations run at the lowest priority, while the other tests wait."""
    with tempfile.TemporaryFile("w+", errors="replace") as output:
        command = ["nice", "-n", "19", *pytest_command(CORES, *IMPORT_INSTALLED, *SIMULATED)]
        with subprocess.Popen(command, cwd=ROOT, stdout=output, stderr=output) as simulations:
            long = pytest(LONG_WORKERS, *LONG)
            print("Running the core packages' tests with the compiled modules:", flush=True)
            storage = pytest(CORES, *IMPORT_INSTALLED, STORAGE)
        output.seek(0)
        print(output.read(), end="")
    return long or storage or simulations.returncode


def named_paths(arguments: list[str]) -> list[str]:
    """Return the arguments that select tests by path, relative to the repository. An option's value is not one."""
    parser = argparse.ArgumentParser(add_help=False, allow_abbrev=False)
    parser.add_argument(*OPTIONS_WITH_VALUE, action="append")
    others = parser.parse_known_args(arguments)[1]
    paths = [os.path.relpath(ROOT / each, ROOT) for each in others if (ROOT / each.partition("::")[0]).exists()]
    return [each for each in paths if each.partition("/")[0] == "tests"]


def pytest_command(workers: int, *arguments: str) -> list[str]:
    return [sys.executable, "-m", "pytest", f"-n{workers}", "--dist=loadfile", "--no-loadscope-reorder", *arguments]


def pytest(workers: int, *arguments: str) -> int:
    """Run pytest, and return its exit status."""
    return subprocess.call(pytest_command(workers, *arguments), cwd=ROOT)


if __name__ == "__main__":
    raise SystemExit(main())
