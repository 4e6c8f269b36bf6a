"""Starts a cluster of Quorate and upstream etcd members from DNS SRV records.

test_discovery runs this script in a network namespace (unshare -rmn). Upstream etcd uses only the system resolver, and
inside the namespace the test's DNS server can listen on port 53 and act as that resolver.
"""

import fcntl
import socket
import struct
import subprocess
import tempfile

from tests.e2e.cluster.discovery import DiscoveryCluster, bootstrap_error, srv_records
from tests.support.fakes.dns_server import DnsServer

_SIOCSIFFLAGS, _UP_AND_RUNNING = 0x8914, 0x41


def main() -> None:
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
        fcntl.ioctl(sock, _SIOCSIFFLAGS, struct.pack("16sH22x", b"lo", _UP_AND_RUNNING))
    with tempfile.NamedTemporaryFile("w") as resolver:
        resolver.write("nameserver 127.0.0.1\n")
        resolver.flush()
        subprocess.run(["mount", "--bind", resolver.name, "/etc/resolv.conf"], check=True)
        made = DiscoveryCluster(["quorate", "upstream", "quorate"], ["--discovery-srv=quorate.test"])
        server = DnsServer({**srv_records(made), ("localhost", "A"): ["127.0.0.1"]}, ("127.0.0.1", 53))
        try:
            for member in made.members:
                member.flags = [f"--initial-advertise-peer-urls=http://localhost:{member.peer_port}"]
            made.start()
            made.puts(made.members[0], ["a"])
            made.agree()
            ids = {made.status(member)["header"]["cluster_id"] for member in made.members}
            assert len(ids) == 1, ids
            for domain in ("quorate.test", "nowhere.test"):
                quorate, upstream = (
                    bootstrap_error(kind, [f"--discovery-srv={domain}"]) for kind in ("quorate", "upstream")
                )
                assert quorate == upstream, (quorate, upstream)
        finally:
            made.close()
            server.close()


if __name__ == "__main__":
    main()
