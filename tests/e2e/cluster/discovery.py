"""Clusters whose members find each other through discovery."""

import json
from contextlib import ExitStack

from tests.support.cluster import Cluster
from tests.support.fakes.dns_server import Records
from tests.support.oracle import Member


class DiscoveryCluster(Cluster):
    """A cluster whose members bootstrap with discovery flags instead of --initial-cluster."""

    def __init__(self, kinds: list[str], discovery: list[str], env: dict[str, str] | None = None) -> None:
        super().__init__(kinds)
        for member in self.members:
            member.discovery = discovery
            member.env = env or {}


def failed_start_log(member: Member) -> list[dict[str, str]]:
    """Start a member that must exit with status 1, and return its log from the first bootstrap error on."""
    member.start(wait=False)
    assert member.process is not None
    assert member.process.wait(20) == 1
    lines = [json.loads(line) for line in member.log().splitlines() if line.startswith("{")]
    last = next((at for at, line in enumerate(lines) if line["msg"].startswith(("failed to b", "member "))), -1)
    return lines[last:]


def extra_member(kind: str, discovery: list[str], stack: ExitStack, env: dict[str, str] | None = None) -> Member:
    member = Member(kind, name="late")
    stack.callback(member.close)
    member.discovery = discovery
    member.env = env or {}
    return member


def srv_records(cluster: Cluster, name: str = "") -> Records:
    values = [f"0 0 {member.peer_port} localhost." for member in cluster.members]
    return {(f"_etcd-server{name}._tcp.quorate.test", "SRV"): values}


def bootstrap_error(kind: str, flags: list[str]) -> str:
    """Start a member that must fail to bootstrap, and return the error that it logs."""
    with ExitStack() as stack:
        return failed_start_log(extra_member(kind, flags, stack))[-1]["error"]
