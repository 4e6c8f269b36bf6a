"""The workstation: the network, mount and PID namespaces that hold one cluster, and in which its tests run.

It has routes to the nodes, pods and Services, and none to the host. The end of its first process ends all others.
"""

import fcntl
import hashlib
import os
import signal
import subprocess
import sys
from pathlib import Path

from tests.cluster import host, images
from tests.cluster.nodes import MASTERS, NODES, SERVICE_NETWORK, STATE, WORKSTATION
from tests.support.oracle import CACHE, ROOT, environment
from tests.support.waiting import until

SET_UP = f"""
resolver=$(realpath /etc/resolv.conf)
mount -t tmpfs tmpfs /run
[ -e "$resolver" ] || install -D /dev/null "$resolver"  # it was in /run
mount --mkdir --bind . {STATE}
mkdir shared
echo nameserver {SERVICE_NETWORK}.10 >resolv.conf
printf '%s %s\\n' 127.0.0.1 localhost {" ".join(f"{node.address} {node.name}" for node in NODES)} >hosts
mount --bind resolv.conf "$resolver"
mount --bind hosts /etc/hosts
ip link set lo up
ip link add switch address 02:00:00:00:00:fe up type bridge
ip address add {WORKSTATION}/24 dev switch
ip route add {SERVICE_NETWORK}.0/24 via {MASTERS[0].address}
{"; ".join(node.pod_route() for node in NODES)}
echo ready
exec sleep infinity
"""


class Workstation:
    """The host's handle on a workstation."""

    def __init__(self, name: str) -> None:
        self.name = name
        self.folder = ROOT / "build/cluster" / name

    def pid(self) -> int | None:
        """Return the ID of the first process, or None if it has ended. Its parent holds a lock on the PID file."""
        try:
            with (self.folder / "pid").open() as file:
                parent = file.read()
                fcntl.flock(file, fcntl.LOCK_SH | fcntl.LOCK_NB)
        except BlockingIOError:
            return int(Path(f"/proc/{parent}/task/{parent}/children").read_text())
        except FileNotFoundError:
            pass
        return None

    def start(self, *, keep: bool) -> None:
        """Start the workstation. Without `keep`, it ends with the calling thread, even if that is killed."""
        self.remove()
        self.folder.mkdir(parents=True)
        prefix = f"quorate-{hashlib.sha256(bytes(self.folder)).hexdigest()[:8]}"
        (self.folder / "cgroups").write_text("\n".join(str(parent / prefix) for parent in host.cgroup_parents()))
        unshare = "unshare --net --mount --pid --mount-proc --kill-child catatonit -- bash -ec"
        command = ["setpriv", f"--pdeathsig={'clear' if keep else 'KILL'}", *unshare.split(), SET_UP]
        log = self.folder / "boot.log"
        with (self.folder / "pid").open("w") as lock, log.open("w") as output:
            fcntl.flock(lock, fcntl.LOCK_EX)
            process = subprocess.Popen(
                command, cwd=self.folder, stdin=lock, stdout=output, stderr=output, start_new_session=True
            )
            lock.write(str(process.pid))
        until(lambda: log.read_text().endswith("ready\n"), 30, log.read_text)

    def popen(self, *command: str, **options) -> subprocess.Popen:
        """Start a command on the workstation, in the checkout."""
        folders = (images.programs(), CACHE / "helm/bin", Path(sys.executable).parent, os.environ["PATH"])
        foreign = ("KUBE", "HELM_", "AWS_")
        env = {
            name: value
            for name, value in environment().items()
            if not name.startswith(foreign) and not name.upper().endswith("_PROXY")
        }
        env |= {"PATH": ":".join(map(str, folders)), "HOME": str(STATE), "XDG_CACHE_HOME": str(CACHE.parent)}
        env |= {"KUBECONFIG": f"{STATE}/admin.conf", "QUORATE_CLUSTER": str(self.folder)}
        enter = ["nsenter", f"--target={self.pid()}", "--net", "--mount", "--pid", "env", "-C", ROOT]
        return subprocess.Popen([*enter, *command], env=env, **options)

    def stop(self) -> None:
        if pid := self.pid():
            os.kill(pid, signal.SIGKILL)

    def remove(self) -> None:
        """End all processes, and delete the cgroups and the folder."""
        self.stop()
        if (self.folder / "cgroups").exists():
            prefixes = map(Path, (self.folder / "cgroups").read_text().splitlines())
            groups = [group for prefix in prefixes for group in prefix.parent.glob(f"{prefix.name}-*")]
            until(lambda: all(map(host.remove_cgroup, groups)), 120, f"the nodes of {self.name} still have processes")
        subprocess.run(["rm", "-rf", "--one-file-system", self.folder], check=True)
