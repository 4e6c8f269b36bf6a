"""A node is a process tree with its own root file system, namespaces and cgroups. Use it only on the workstation."""

import os
import signal
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path
from shlex import quote

from tests.cluster import host, images
from tests.cluster.shell import sh
from tests.support.waiting import until

NODE_NETWORK, POD_NETWORK, SERVICE_NETWORK = "192.0.2", "198.18", "203.0.113"  # reserved for examples and tests
WORKSTATION = f"{NODE_NETWORK}.254"
STATE = Path("/run/cluster")
"""The cluster's folder, mounted at a path that needs no quoting."""


@dataclass(frozen=True)
class Node:
    name: str

    @property
    def number(self) -> int:
        return NODES.index(self) + 1

    @property
    def address(self) -> str:
        return f"{NODE_NETWORK}.{self.number}"

    @property
    def pod_subnet(self) -> str:
        return f"{POD_NETWORK}.{self.number}.0/24"

    @property
    def disk(self) -> Path:
        return STATE / self.name

    def pid(self) -> int | None:
        """Return the ID of the node's first process, or None if the node is off."""
        try:
            parent = int((self.disk / "pid").read_text())
            return int(Path(f"/proc/{parent}/task/{parent}/children").read_text())
        except OSError, ValueError:
            return None

    def path(self, path: str) -> Path:
        """Return where the workstation finds a file of the running node."""
        return Path(f"/proc/{self.pid()}/root{path}")

    def login(self) -> list[str]:
        """Return a command that runs its arguments on the node, as root."""
        variables = "HOME=/root PATH=/usr/local/bin:/usr/sbin:/usr/bin KUBECONFIG=/etc/kubernetes/admin.conf"
        return f"nsenter --target={self.pid()} --mount --uts --ipc --net --pid env -i -C /root {variables}".split()

    def run(self, script: str, *, fails: bool = False) -> str:
        return sh(script, fails=fails, prefix=self.login())

    def start(self) -> None:
        """Power the node on. If it has no disk, it gets one with the images."""
        if not self.disk.exists():
            self._install()
        for group in self._cgroups():
            host.create_cgroup(group)
        enter = "".join(f"echo $$ >{quote(str(group))}/cgroup.procs\n" for group in self._cgroups())
        unshare = "unshare --mount --uts --ipc --net --pid --cgroup --kill-child"
        boot = [Path(__file__).parent / "node/boot", images.system(), self.name, self.pod_subnet]
        log = self.disk / "boot.log"
        with log.open("w") as output:
            command = ["setsid", "--fork", "sh", "-ec", f'{enter}echo $$ >pid; exec {unshare} "$@"', "-", *boot]
            subprocess.run(command, cwd=self.disk, stdin=subprocess.DEVNULL, stdout=output, stderr=output, check=True)
        until(lambda: "booted" in log.read_text(), 60, log.read_text)
        peer = f"name eth0 address 02:00:00:00:00:0{self.number} netns {self.pid()}"  # ARP caches stay valid
        sh(f"ip link add {self.name} up master switch type veth peer {peer}")
        self.run(f"""
            ip link set lo up; ip address add {self.address}/24 dev eth0; ip link set eth0 up
            ip route add default via {WORKSTATION}; sysctl net.ipv4.ip_forward=1
            {"; ".join(other.pod_route() for other in NODES if other != self)}
            ctr --connect-timeout=1m version; systemctl start kubelet
        """)

    def pod_route(self) -> str:
        return f"ip route add {self.pod_subnet} via {self.address}"

    def power_off(self) -> None:
        """Disconnect the node, so that its peers see no connection close, and kill all its processes."""
        if pid := self.pid():
            sh(f"ip link delete {self.name}")
            os.kill(pid, signal.SIGKILL)
            (self.disk / "pid").unlink()
        until(lambda: all(map(host.remove_cgroup, self._cgroups())), 120, f"{self.name} still has processes")

    def erase(self) -> None:
        """Power the node off, and delete its disk."""
        self.power_off()
        sh(f"rm -rf --one-file-system {self.disk}")

    def _cgroups(self) -> list[Path]:
        return [Path(f"{prefix}-{self.name}") for prefix in (STATE / "cgroups").read_text().splitlines()]

    def _install(self) -> None:
        # Hard links work only within one mount. containerd changes no file in place, except its databases.
        disk = Path(os.environ["QUORATE_CLUSTER"]) / self.name
        disk.mkdir()
        script = """
            mkdir upper work root lib log
            cp -al "$STORE" lib/containerd
            for file in lib/containerd/*/*.db; do cp $file copy; mv copy $file; done
        """
        sh(script, cwd=disk, env={"STORE": str(images.STORE)})


MASTERS = [Node(f"master{number}") for number in (1, 2, 3)]
WORKERS = [Node(f"worker{number}") for number in (1, 2, 3)]
NODES = MASTERS + WORKERS

if __name__ == "__main__":  # NAME COMMAND...: run a command on a node
    if not Node(sys.argv[1]).pid():
        sys.exit(f"{sys.argv[1]} is not running")
    os.execvp("nsenter", [*Node(sys.argv[1]).login(), *sys.argv[2:]])
