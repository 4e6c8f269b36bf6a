"""The table format, and the rows of the tabular responses, which the simple format also uses."""

from collections.abc import Callable
from typing import Any

from quorate.base.units import human_bytes
from quorate.cli.etcdctl.printers import Printer, write
from quorate.cli.framework.terminal import grid

Rows = tuple[list[str], list[list[str]]]


def member_rows(answer: Any) -> Rows:
    rows = [
        [
            f"{member.ID:x}",
            "started" if member.name else "unstarted",
            member.name,
            ",".join(member.peerURLs),
            ",".join(member.clientURLs),
            str(member.isLearner).lower(),
        ]
        for member in answer.members
    ]
    return ["ID", "Status", "Name", "Peer Addrs", "Client Addrs", "Is Learner"], rows


def status_rows(found: list[tuple[str, Any]]) -> Rows:
    """Return the columns of `endpoint status`, as etcd has them since 3.6."""
    rows = []
    for endpoint, status in found:
        unused = 100 - status.dbSizeInUse * 100 // status.dbSize if status.dbSize else 0
        rows.append(
            [
                endpoint,
                f"{status.header.member_id:x}",
                status.version,
                status.storageVersion,
                human_bytes(status.dbSize),
                human_bytes(status.dbSizeInUse),
                f"{unused}%",
                human_bytes(status.dbSizeQuota),
                str(status.leader == status.header.member_id).lower(),
                str(status.isLearner).lower(),
                str(status.raftTerm),
                str(status.raftIndex),
                str(status.raftAppliedIndex),
                ", ".join(status.errors),
                status.downgradeInfo.targetVersion,
                str(status.downgradeInfo.enabled).lower(),
            ]
        )
    names = (
        "endpoint,ID,version,storage version,db size,in use,percentage not in use,quota,is leader,is learner,"
        "raft term,raft index,raft applied index,errors,downgrade target version,downgrade enabled"
    )
    return names.split(","), rows


def hash_rows(found: list[tuple[str, Any]]) -> Rows:
    rows = [[endpoint, str(answer.hash), str(answer.hash_revision)] for endpoint, answer in found]
    return ["endpoint", "hash", "hash_revision"], rows


def health_rows(found: Any) -> Rows:
    rows = [[each.endpoint, str(each.health).lower(), each.took, each.error] for each in found]
    return ["endpoint", "health", "took", "error"], rows


TABLES: dict[str, Callable[[Any], Rows]] = {
    "member-list": member_rows,
    "endpoint-status": status_rows,
    "endpoint-hashkv": hash_rows,
    "endpoint-health": health_rows,
}


class TablePrinter(Printer):
    """Prints the tabular responses."""

    name = "table"

    def show(self, kind: str, answer: Any, *extra: Any) -> None:  # noqa: ARG002
        if kind not in TABLES:
            raise self.unsupported()
        write(grid(*TABLES[kind](answer)).encode())
