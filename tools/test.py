"""Run the test suites on all cores. Further arguments are passed to pytest.

python tools/test.py source TIER      `make test`: everything runs from the source tree, interpreted.
python tools/test.py compiled TIER    `make check`: members and commands run from the compiled build. The tests in
                                      COMPILED also import it; the others replace functions, which needs the source.
"""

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
# A quick test that starts no member would repeat exactly what `make test` has run.
OTHERS = ("-m", "tier or process", *(f"--ignore={path}" for path in COMPILED))
CORES = os.cpu_count() or 1
WAITING_WORKERS = CORES + 4  # process tests often wait for timeouts, so one worker per core would leave the cores idle
NO_TESTS = 5  # the exit status of pytest if it has selected no test
IMPORT_INSTALLED = ("-o", "pythonpath=.")
# pytest's options whose value can look like a path under tests/
OPTIONS_WITH_VALUE = ("-k", "-m", "--ignore", "--ignore-glob", "--deselect", "--confcutdir", "--rootdir", "--junitxml")


def main(build: str, tier: str, *options: str) -> int:
    os.environ["PYTHONHASHSEED"] = "random"
    arguments = [f"--tier={tier}", *options]
    if build == "source":
        os.environ.pop("QUORATE_ETCD", None)
        os.environ["PYTHONPATH"] = str(ROOT / "src")  # also for the installed commands
        return pytest(CORES + 1, *arguments)
    os.environ["QUORATE_ETCD"] = str(Path(sys.executable).with_name("etcd"))
    if paths := named_paths(arguments):
        imports = IMPORT_INSTALLED if all(each.startswith(COMPILED) for each in paths) else ()
        return pytest(CORES + 1, *imports, *arguments)
    if not options:  # with options such as --pdb or --junitxml, two runs cannot overlap
        return check_everything(*arguments)
    first = pytest(WAITING_WORKERS, *OTHERS, *arguments)
    print("Running the core packages' tests with the compiled modules:", flush=True)
    second = pytest(CORES, *IMPORT_INSTALLED, *COMPILED, *arguments)
    return max({first, second} - {NO_TESTS}, key=abs, default=NO_TESTS)


def check_everything(tier: str) -> int:
    """Run all of `make check`. The simulations run at the lowest priority, while the other tests wait."""
    with tempfile.TemporaryFile("w+", errors="replace") as output:
        command = ["nice", "-n", "19", *pytest_command(CORES, tier, *IMPORT_INSTALLED, *SIMULATED)]
        with subprocess.Popen(command, cwd=ROOT, stdout=output, stderr=output) as simulations:
            others = pytest(WAITING_WORKERS, tier, "--durations=20", *OTHERS)
            print("Running the core packages' tests with the compiled modules:", flush=True)
            storage = pytest(CORES, tier, *IMPORT_INSTALLED, STORAGE)
        output.seek(0)
        print(output.read(), end="")
    return others or storage or simulations.returncode


def named_paths(arguments: list[str]) -> list[str]:
    """Return the arguments that select tests by path, relative to the repository. An option's value is not one."""
    parser = argparse.ArgumentParser(add_help=False, allow_abbrev=False)
    parser.add_argument(*OPTIONS_WITH_VALUE, action="append")
    others = parser.parse_known_args(arguments)[1]
    paths = [os.path.relpath(ROOT / each, ROOT) for each in others if (ROOT / each.partition("::")[0]).exists()]
    return [each for each in paths if each.partition("/")[0] in ("tests", "bench")]


def pytest_command(workers: int, *arguments: str) -> list[str]:
    return [sys.executable, "-m", "pytest", f"-n{workers}", "--dist=loadfile", "--no-loadscope-reorder", *arguments]


def pytest(workers: int, *arguments: str) -> int:
    """Run pytest, and return its exit status."""
    return subprocess.call(pytest_command(workers, *arguments), cwd=ROOT)


if __name__ == "__main__":
    raise SystemExit(main(*sys.argv[1:]))
