"""Detect and remove the files of another distribution in this package's folder.

`quorate-etcd`, `quorate-client` and `quorate` (the name until 0.4.0, and another project on PyPI) all install into
quorate/. An installer overwrites the files that they share and leaves the others, so an old compiled module can shadow
a new one. `pip uninstall` does not help, because it also deletes the shared files.

Run as a script, this module removes the other distributions, without an installer, a network or a compiler. It must not
import `quorate`, which refuses to load until then.
"""

import os
import sys
lazy import csv
lazy import hashlib
lazy import shutil
lazy from base64 import urlsafe_b64encode
lazy from glob import escape
lazy from pathlib import Path
lazy from runpy import run_path
lazy from shlex import join
lazy from subprocess import list2cmdline

_NAMES = ("quorate", "quorate_client", "quorate_etcd")


def refuse_mixed_files(site: str) -> None:
    """Raise ImportError if the package in this site-packages folder was installed over another distribution."""
    current, others = _distributions(site)
    if others:
        # Without -I, the subpackage `http` would shadow the standard library.
        command = (list2cmdline if sys.platform == "win32" else join)([sys.executable, "-I", __file__])
        has_server = any(each.startswith("quorate_etcd-") for each in current)
        advice = "" if has_server else "If you need the server or the commands, install quorate-etcd first. "
        message = (
            f"{_titles(current)} overwrote {_titles(others)}, and their files are mixed. {advice}"
            f"To remove {_titles(others)}, run this command, and not `pip uninstall`:\n\n    {command}"
        )
        raise ImportError(message)


def _distributions(site: str) -> tuple[list[str], list[str]]:
    """Return the .dist-info folders that describe this version, and those of the distributions that it overwrote."""
    found = {}
    for entry in sorted(os.listdir(site)):
        name, _, version = entry.removesuffix(".dist-info").rpartition("-")
        if name in _NAMES and entry.endswith(".dist-info"):
            found[entry] = name, version
    # The server and the client of one version have identical files.
    if len({(name == "quorate", version) for name, version in found.values()}) < 2:
        return list(found), []
    running = run_path(os.path.join(site, "quorate", "version.py"))["VERSION"]
    current = {name: entry for entry, (name, version) in found.items() if name != "quorate" and version == running}
    # `pip install --target --upgrade` replaces the whole package, but leaves the .dist-info of its previous version.
    return list(current.values()), [entry for entry, (name, _) in found.items() if current and name not in current]


def _titles(distributions: list[str]) -> str:
    return " and ".join(each.removesuffix(".dist-info").replace("-", " ").replace("_", "-") for each in distributions)


def _remove_others(site: str) -> None:
    """Uninstall the overwritten distributions, except for the files that now belong to this version."""

    def files(distribution: str) -> dict[Path, str]:
        with open(Path(site, distribution, "RECORD"), encoding="utf-8", newline="") as record:
            return {Path(os.path.normpath(Path(site, row[0]))): row[1] for row in csv.reader(record) if row}

    def is_intact(path: Path, recorded: str) -> bool:
        algorithm, _, digest = recorded.partition("=")
        if not digest or not path.is_file():
            return False
        return urlsafe_b64encode(hashlib.new(algorithm, path.read_bytes()).digest()).decode().rstrip("=") == digest

    current, others = _distributions(site)
    kept = {path: recorded for each in current for path, recorded in files(each).items()} if others else {}
    for path, recorded in kept.items():
        if recorded and path.is_relative_to(Path(site, "quorate")) and not is_intact(path, recorded):
            sys.exit(f"{path} is missing or changed; install {_titles(current)} again with --force-reinstall first")
    for other in others:
        for path, recorded in files(other).items():
            if path in kept or path.is_relative_to(Path(site, other)):
                continue
            if path.is_relative_to(site):
                for each in (path, *path.parent.glob(f"__pycache__/{escape(path.stem)}.*.pyc")):
                    each.unlink(missing_ok=True)
                for folder in (path.parent / "__pycache__", *path.parents):
                    if Path(site) in folder.parents and folder.is_dir() and not any(folder.iterdir()):
                        folder.rmdir()
            elif is_intact(path, recorded):  # after `pip install --target`, the recorded paths of commands are wrong
                path.unlink()
        shutil.rmtree(Path(site, other))  # last, so that an interrupted run can be repeated
        print(f"quorate: removed {_titles([other])}")


if __name__ == "__main__":
    try:
        _remove_others(os.path.dirname(os.path.dirname(os.path.abspath(__file__))))
    except OSError as error:
        sys.exit(f"failed to remove the other distribution: {error}")
