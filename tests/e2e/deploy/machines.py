"""Test machines, each of which runs a real systemd in its own namespaces, on a private network.

A machine sees the host's programs through an overlay and keeps its own writes in memory, so it has its own users,
units, /etc and /var. Its /etc/hosts lists the other machines. /opt/quorate is the Python environment that runs the
tests. The host is not affected.

This needs root, Linux, systemd, util-linux and iproute2. `missing()` reports what is absent.
"""

from __future__ import annotations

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
OWN = ("/tmp", "/run", "/dev", "/var/lib")  # what a machine does not see of this one

# Systemd wants a control group that is all its own. $1: a folder to mount on, $2: the group's name, then what is run.
_IN_GROUP = """
set -e
mount -t cgroup2 cgroup "$1"
mkdir -p "$1/$2"
echo $$ > "$1/$2/cgroup.procs"
umount "$1"
exec "${@:3}"
"""
_END_GROUP = 'mount -t cgroup2 cgroup "$1"; find "$1/$2" -depth -type d -exec rmdir {} +'

# Runs in the machine's new namespaces, then becomes its first process. $1: its folder, $2: its name, $3: the Python
# environment, $4: folders that lead there and are not everybody's, $5: all machines' home directories.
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
mkdir dev/shm
mount -t tmpfs tmpfs dev/shm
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

# What stands in for scp: the machines' home directories are in one place. scp [-r] FILE... root@MACHINE:
_SCP = """#!/bin/bash
machine=${@: -1}
machine=${machine#root@}
cp -r "${@:1:$#-1}" "/home/all/${machine%:}/"
"""


def missing() -> str:
    """Return what machines would need and this one lacks, "" when they can be."""
    if not sys.platform.startswith("linux") or os.getuid() != 0:
        return "machines in namespaces take root on Linux"
    absent = [name for name in (SYSTEMD, "setpriv", "unshare", "nsenter", "ip") if shutil.which(name) is None]
    if absent:
        return f"{', '.join(absent)} is not at hand"
    own = [folder for folder in OWN if Path(sys.prefix).resolve().is_relative_to(folder)]
    if own:
        return f"the environment that would be installed is in {own[0]}, which machines have for themselves"
    tried = subprocess.run(["unshare", "-mnpuiC", "--fork", "true"], capture_output=True, text=True, check=False)
    return tried.stderr.strip()


class Machine:
    """One of them; commands are typed with `run`."""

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
        self.pid = self._first_process()

    def _boot(self) -> subprocess.Popen[bytes]:
        prefix = Path(sys.prefix)
        closed = [
            str(path)
            for place in (prefix, Path(sys.executable).resolve())
            for path in reversed(place.parents)
            if not path.stat().st_mode & 1
        ]
        words = ["bash", "-c", _BOOT, "boot", str(self.folder), self.name, str(prefix)]
        words += [" ".join(dict.fromkeys(closed)), str(self.home.parent)]
        command = ["unshare", "-mnpuiC", "--fork", "--kill-child", *words]
        with open(f"{self.folder}.log", "wb") as log:
            return subprocess.Popen(
                [*self._group(_IN_GROUP), *command], stdin=subprocess.DEVNULL, stdout=log, stderr=log
            )

    def _group(self, script: str) -> list[str]:
        # Whoever ends the tests ends the machine.
        words = ["setpriv", "--pdeathsig=KILL", "unshare", "-m", "bash", "-c", script]
        return [*words, "group", str(self.folder), f"quorate-{os.getpid()}-{self.name}"]

    def _first_process(self) -> int:
        """Wait until systemd runs, and return its number out here."""
        children = Path(f"/proc/{self._launcher.pid}/task/{self._launcher.pid}/children")
        end_s = time.monotonic() + BOOT_S
        while time.monotonic() < end_s:
            assert self._launcher.poll() is None, Path(f"{self.folder}.log").read_text()
            for child in children.read_text().split():
                with contextlib.suppress(FileNotFoundError, ProcessLookupError):  # a command of _IN_GROUP has exited
                    if Path(f"/proc/{child}/comm").read_text() == "systemd\n":
                        return int(child)
            time.sleep(0.05)
        raise AssertionError(Path(f"{self.folder}.log").read_text())

    def command(self, words: list[str]) -> list[str]:
        """Return the command that runs another one on the machine."""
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
            *words,
        ]

    def run(self, script: str, timeout_s: float = 120) -> str:
        """Type a script as root; it must succeed. Returns what it prints."""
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
        """Pull the plug."""
        self._launcher.kill()
        self._launcher.wait()
        until(lambda: not Path(f"/proc/{self.pid}").exists())
        subprocess.run(self._group(_END_GROUP), check=True)


class Site:
    """Machines on one network, by name."""

    def __init__(self, folder: Path, hosts: Mapping[str, str]) -> None:
        self.machines: dict[str, Machine] = {}
        (folder / "home").mkdir()
        (folder / "home" / "scp").write_text(_SCP)
        self._switch = subprocess.Popen(["setpriv", "--pdeathsig=KILL", "unshare", "-n", "sleep", "infinity"])
        try:
            self._wait_for_the_switch()
            self._plug(["ip", "link", "add", "switch", "type", "bridge"], ["ip", "link", "set", "switch", "up"])
            for name, address in hosts.items():
                self.machines[name] = machine = Machine(name, address, folder, hosts)
                end = f"to-{name}"[:15]
                self._plug(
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
        own = os.readlink("/proc/self/ns/net")
        until(lambda: os.readlink(f"/proc/{self._switch.pid}/ns/net") != own, 10)

    def _plug(self, *commands: list[str]) -> None:
        for command in commands:
            subprocess.run(["nsenter", f"--target={self._switch.pid}", "-n", *command], check=True)

    def close(self) -> None:
        """Stop everything."""
        for machine in self.machines.values():
            machine.close()
        self._switch.kill()
        self._switch.wait()
