"""Builds a guest's disk from a Debian system, Quorate in /opt/quorate, and the guest's checks."""

import re
import shutil
import subprocess
import sys
import sysconfig
import tomllib
from pathlib import Path

from tests.e2e.deploy.page import commands
from tests.support.oracle import ROOT

ENVIRONMENT, PYTHON = "opt/quorate", "opt/python"
LIBRARY = "lib/python3.15"


def run(*command: str | Path) -> None:
    subprocess.run(command, check=True)


def install(root: Path, programs: Path, package: Path, machine: str) -> None:
    """Create a virtual environment in the guest."""
    environment, python = root / ENVIRONMENT, sys.executable
    (environment / "bin").mkdir(parents=True)
    (environment / "bin/python").symlink_to(f"/{PYTHON}/bin/python3")
    (environment / "pyvenv.cfg").write_text(f"home = /{PYTHON}/bin\n")
    for name in ("etcd", "etcdctl", "etcdutl", "quorate"):
        script = Path(shutil.copy(programs / name, environment / "bin"))
        script.write_text(f"#!/{ENVIRONMENT}/bin/python\n{script.read_text()}")
    packages = environment / LIBRARY / "site-packages"
    options = ["-q", "--disable-pip-version-check", "--root-user-action=ignore", "--no-compile", "--only-binary=:all:"]
    options += [f"--platform=manylinux{glibc}_{machine}" for glibc in ("2014", "_2_24", "_2_28")]
    wanted = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["dependencies"]
    run(python, "-m", "pip", "install", *options, "--target", packages, "-c", ROOT / "requirements.lock", *wanted)
    shutil.copytree(package, packages / "quorate")
    # Bytecode is portable, and the host writes it much faster.
    run(python, "-m", "compileall", "-q", "-s", root, "-p", "/", packages, root / PYTHON / LIBRARY)


def add_deployment(home: Path, programs: Path) -> None:
    """Do step 2 of docs/deploy/deploying.md for a cluster of one member, and save steps 3 and 4 as scripts."""
    subprocess.check_output([programs / "quorate", "certs", "--client-cn=root", f"--dir={home}", "etcd1"])
    for path in shutil.copytree(ROOT / "deploy/systemd", home / "systemd").iterdir():
        path.write_text(re.sub(r",(etcd[23]=)?https://etcd[23]:\d+", "", path.read_text()))
    for number, script in enumerate(commands("systemd")[1:], 3):
        (home / f"step-{number}.sh").write_text(script)


def add_backup_service(home: Path) -> None:
    """Save the steps of docs/operate/backup-service.md that install the unit and write a snapshot file as scripts."""
    page = "operate/backup-service.md"
    scripts = [*commands("Prepare", page), *commands("Install with systemd", page), commands("Test a restore", page)[0]]
    for name, script in zip(("key", "install", "start", "restore"), scripts, strict=True):
        (home / f"backup-{name}.sh").write_text(script)


def build(guest: str, cache: Path, programs: Path, folder: Path) -> Path:
    """Return a new disk in `folder`. `programs` holds the commands of the compiled build."""
    root, disk = folder / "root", folder / "disk"
    run("cp", "-a", cache / f"guest-{guest}/root", root)
    shutil.copytree(Path(__file__).with_name(guest), root / "root", dirs_exist_ok=True)
    (root / "etc/hostname").write_text("etcd1\n")
    (root / "etc/hosts").write_text("127.0.0.1 localhost etcd1\n")
    if guest == "amd64":
        if (found := sysconfig.get_config_var("SOABI")) != "cpython-315-x86_64-linux-gnu":
            sys.exit(f"The guest amd64 needs a build for Python 3.15 on x86-64, but .venv has {found}.")
        install(root, programs, programs.parent / LIBRARY / "site-packages/quorate", "x86_64")
        add_deployment(root / "root", programs)
        add_backup_service(root / "root")
        shutil.move(root / "root/check.service", root / "etc/systemd/system")
    else:
        install(root, programs, ROOT / "src/quorate", "aarch64")
        shutil.copy(ROOT / "tools/smoke.py", root / "root")
        (root / "sbin/init").symlink_to("/root/init.sh")
    disk.touch()
    run("mke2fs", "-q", "-t", "ext4", "-E", "lazy_itable_init=0,lazy_journal_init=1", "-d", root, disk, "4G")
    return disk
