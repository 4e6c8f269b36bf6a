"""Test machines, each of which runs a real systemd in its own namespaces, on a private network.

A machine sees the host's programs through overlays and keeps its own writes in memory, so it has its own users,
units, /etc and /var. Its /etc/hosts lists the other machines. /opt/quorate is the Python environment that runs the
tests. The host is not affected.

This needs root, Linux, systemd, util-linux and iproute2. `unsupported_reason()` reports what is absent.
"""

import contextlib
import os
import shutil
import subprocess
import sys
import time
from collections.abc import Mapping
from pathlib import Path

from tests.support.waiting import until

SYSTEMD = "/lib/systemd/systemd"
BOOT_S = 60
HIDDEN_DIRS = ("/tmp", "/run", "/dev", "/var/lib")  # host directories that a test machine cannot see
# As in tests.support.oracle, which needs pytest.
_ROOT = Path(__file__).resolve().parents[3]
_CACHE = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "quorate"

# A script that runs a command in a new cgroup, because systemd needs a cgroup of its own. Its arguments are a mount
# point ($1), the cgroup's name ($2), and then the command.
_RUN_IN_CGROUP = """
set -e
mount -t cgroup2 cgroup "$1"
mkdir -p "$1/$2"
echo $$ > "$1/$2/cgroup.procs"
umount "$1"
exec "${@:3}"
"""
_REMOVE_CGROUP = 'mount -t cgroup2 cgroup "$1"; find "$1/$2" -depth -type d -exec rmdir {} +'

# The boot script of a test machine. It runs in the new namespaces, and then becomes the machine's first process.
# Its arguments are the machine's folder ($1) and name ($2), the Python environment ($3), the environment's parent
# directories that other users cannot enter ($4), the location of all machines' home directories ($5), and then the
# host directories that the machine needs. Each of those gets its own overlay, because the overlay of / leaves out other
# mounts. A bind mount would let the machine change the host's files.
_BOOT = f"""
set -e
mount --make-rprivate /
mount -t tmpfs machine "$1"
mkdir "$1"/upper "$1"/work "$1"/root
mount -t overlay -o lowerdir=/,upperdir="$1"/upper,workdir="$1"/work overlay "$1"/root
cd "$1"/root
mount -t proc proc proc
mount --bind proc/sys proc/sys
mount --bind proc/sys/net proc/sys/net
mount -o remount,bind,ro proc/sys
mount -t sysfs -o ro sysfs sys
mount -t cgroup2 cgroup sys/fs/cgroup
mount -t tmpfs -o mode=755 tmpfs run
mount -t tmpfs tmpfs tmp
mount -t tmpfs -o mode=755 tmpfs var/lib
mount -t tmpfs -o mode=755 tmpfs dev
while read -r name numbers; do mknod -m 666 dev/$name c $numbers; done <<DEVICES
null 1 3
zero 1 5
full 1 7
random 1 8
urandom 1 9
tty 5 0
DEVICES
ln -s pts/ptmx dev/ptmx  # PrivateDevices= needs it
mkdir dev/shm
mount -t tmpfs tmpfs dev/shm
for place in "${{@:6}}"; do
  layer=$(mktemp -d -p "$1")
  mkdir -p "$layer"/upper "$layer"/work ".$place"
  env -C "$place" mount -t overlay -o lowerdir=.,upperdir="$layer"/upper,workdir="$layer"/work overlay "$1/root$place"
done
rm -rf etc/systemd/system/* etc/etcd etc/kubernetes opt/quorate usr/local/bin/etcd*
for unit in modules-load remount-fs; do ln -s /dev/null etc/systemd/system/systemd-$unit.service; done
mkdir -p opt home/all
mount --bind "$5" home/all
install "$5/scp" usr/local/bin/scp
ln -s "$3" opt/quorate
for folder in $4; do chmod o+x ".$folder"; done
cp "$1".hosts etc/hosts
echo "$2" > etc/hostname
hostname "$2"
ip link set lo up
pivot_root . mnt
umount -l /mnt
exec env -i container=test PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin \\
  {SYSTEMD} --unit=multi-user.target --log-target=null --show-status=no
"""

# A fake scp that copies between the machines' shared home directories. Usage: scp [-r] FILE... root@MACHINE:
_SCP = """#!/bin/bash
machine=${@: -1}
machine=${machine#root@}
cp -r "${@:1:$#-1}" "/home/all/${machine%:}/"
"""


def unsupported_reason() -> str:
    """Return why this host cannot run test machines, or "" if it can."""
    if not sys.platform.startswith("linux") or os.getuid() != 0:
        return "machines in namespaces need root on Linux"
    absent = [name for name in (SYSTEMD, "setpriv", "unshare", "nsenter", "ip") if shutil.which(name) is None]
    if absent:
        return f"{', '.join(absent)} is not installed"
    hidden = [folder for folder in HIDDEN_DIRS if Path(sys.prefix).resolve().is_relative_to(folder)]
    if hidden:
        return f"the environment that would be installed is in {hidden[0]}, which test machines cannot see"
    tried = subprocess.run(["unshare", "-mnpuiC", "--fork", "true"], capture_output=True, text=True, check=False)
    return tried.stderr.strip()


class Machine:
    """One test machine. `run` executes shell commands on it."""

    def __init__(self, name: str, address: str, folder: Path, hosts: Mapping[str, str]) -> None:
        self.name = name
        self.address = address
        self.folder = folder / name
        self.home = folder / "home" / name
        self.folder.mkdir()
        self.home.mkdir()
        lines = [f"{each} {host}\n" for host, each in hosts.items()]
        Path(f"{self.folder}.hosts").write_text("".join(["127.0.0.1 localhost\n", *lines]))
        self._launcher = self._boot()
        self.pid = self._wait_for_systemd()

    def _boot(self) -> subprocess.Popen[bytes]:
        prefix = Path(sys.prefix)
        private_parents = [
            str(path)
            for place in (prefix, Path(sys.base_prefix), Path(sys.executable).resolve())
            for path in reversed(place.parents)
            if not path.stat().st_mode & 1
        ]
        args = ["bash", "-c", _BOOT, "boot", str(self.folder), self.name, str(prefix)]
        args += [" ".join(dict.fromkeys(private_parents)), str(self.home.parent)]
        needed = {Path(place).resolve() for place in (_ROOT, prefix, sys.base_prefix, _CACHE)}
        args += [str(place) for place in sorted(needed) if place.is_dir()]  # a parent is mounted before its children
        command = ["unshare", "-mnpuiC", "--fork", "--kill-child", *args]
        with open(f"{self.folder}.log", "wb") as log:
            return subprocess.Popen(
                [*self._cgroup_command(_RUN_IN_CGROUP), *command], stdin=subprocess.DEVNULL, stdout=log, stderr=log
            )

    def _cgroup_command(self, script: str) -> list[str]:
        # --pdeathsig kills the machine if the test process dies.
        args = ["setpriv", "--pdeathsig=KILL", "unshare", "-m", "bash", "-c", script]
        return [*args, "group", str(self.folder), f"quorate-{os.getpid()}-{self.name}"]

    def _wait_for_systemd(self) -> int:
        """Wait until systemd runs, and return its PID on the host."""
        children = Path(f"/proc/{self._launcher.pid}/task/{self._launcher.pid}/children")
        end_s = time.monotonic() + BOOT_S
        while time.monotonic() < end_s:
            assert self._launcher.poll() is None, Path(f"{self.folder}.log").read_text()
            for child in children.read_text().split():
                # The child may be a short-lived setup command that exits before its name is read.
                with contextlib.suppress(FileNotFoundError, ProcessLookupError):
                    if Path(f"/proc/{child}/comm").read_text() == "systemd\n":
                        return int(child)
            time.sleep(0.05)
        raise AssertionError(Path(f"{self.folder}.log").read_text())

    def command(self, args: list[str]) -> list[str]:
        """Wrap a command in nsenter, so that it runs on the machine."""
        return [
            "nsenter",
            f"--target={self.pid}",
            "-m",
            "-u",
            "-i",
            "-n",
            "-p",
            "-C",
            "--root",
            *args,
        ]

    def run(self, script: str, timeout_s: float = 120) -> str:
        """Run a script as root, assert that it succeeds, and return its stdout."""
        env = {"PATH": "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin", "HOME": f"/home/all/{self.name}"}
        done = subprocess.run(
            self.command(["bash", "-ec", f"cd; {script}"]),
            capture_output=True,
            text=True,
            env=env,
            cwd="/",
            timeout=timeout_s,
            check=False,
        )
        assert done.returncode == 0, f"{self.name}: {script}\n{done.stdout}{done.stderr}"
        return done.stdout

    def close(self) -> None:
        """Kill all processes of the machine, and remove its cgroup."""
        self._launcher.kill()
        self._launcher.wait()
        until(lambda: not Path(f"/proc/{self.pid}").exists())
        subprocess.run(self._cgroup_command(_REMOVE_CGROUP), check=True)


class Site:
    """A group of test machines that share one private network. `machines` maps each host name to its machine."""

    def __init__(self, folder: Path, hosts: Mapping[str, str]) -> None:
        self.machines: dict[str, Machine] = {}
        (folder / "home").mkdir()
        (folder / "home" / "scp").write_text(_SCP)
        self._switch = subprocess.Popen(["setpriv", "--pdeathsig=KILL", "unshare", "-n", "sleep", "infinity"])
        try:
            self._wait_for_the_switch()
            self._run_on_switch(
                ["ip", "link", "add", "switch", "type", "bridge"], ["ip", "link", "set", "switch", "up"]
            )
            for name, address in hosts.items():
                self.machines[name] = machine = Machine(name, address, folder, hosts)
                end = f"to-{name}"[:15]
                self._run_on_switch(
                    ["ip", "link", "add", end, "type", "veth", "peer", "name", "eth0", "netns", str(machine.pid)],
                    ["ip", "link", "set", end, "master", "switch", "up"],
                )
                machine.run(f"ip address add {address}/24 dev eth0; ip link set eth0 up")
            for machine in self.machines.values():
                machine.run(
                    "until systemctl is-system-running | grep -E 'running|degraded'; do sleep 0.1; done", BOOT_S
                )
        except BaseException:
            self.close()
            raise

    def _wait_for_the_switch(self) -> None:
        host_namespace = os.readlink("/proc/self/ns/net")
        until(lambda: os.readlink(f"/proc/{self._switch.pid}/ns/net") != host_namespace, 10)

    def _run_on_switch(self, *commands: list[str]) -> None:
        for command in commands:
            subprocess.run(["nsenter", f"--target={self._switch.pid}", "-n", *command], check=True)

    def close(self) -> None:
        """Stop all machines and remove their network."""
        for machine in self.machines.values():
            machine.close()
        self._switch.kill()
        self._switch.wait()
