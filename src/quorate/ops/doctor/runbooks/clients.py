"""The runbooks for clients that harm a cluster."""

from quorate.ops.doctor import thresholds as limit
from quorate.ops.doctor.runbooks.model import Runbook, runbook

RUNBOOKS: dict[str, Runbook] = {
    "stalled-watchers": runbook(
        "A client has stopped reading its watch",
        meaning=f"""
            Events wait on a member, and the client has read none of them for {limit.STALLED_S} seconds. On upstream
            etcd, the member had unsynced watchers in two samples a few seconds apart. This is a warning.
        """,
        impact="""
            The client acts on old data. After the next compaction its watch is canceled, and it must list all its keys
            again.
        """,
        confirm="""
            - List the clients with unread data. This needs Quorate members, and the root role.
              $ quorate clients --sort backlog
            - On an upstream member's machine, look for connections with a large Send-Q.
              $ ss -tn 'sport = :2379'
        """,
        fix="""
            - On the client's machine, find the process that has the reported port, here 41234.
              $ ss -tnp 'sport = :41234'
            - If the process is stopped, out of memory or deadlocked, restart it.
            - If it stalls again, change it to process events outside its receive loop, or to watch a narrower prefix.
        """,
    ),
    "heavy-listers": runbook(
        "A client lists a large range repeatedly",
        meaning=f"""
            Within a minute, one user on one host read the same range at least {limit.LISTS} times, and received at
            least {limit.LIST_BYTES // 10**6} MB for it. On upstream etcd, the member sent at least
            {limit.UPSTREAM_LISTS} times its database, and at least {limit.UPSTREAM_LIST_BYTES // 10**6} MB, in large
            range responses within a few seconds. This is a warning.
        """,
        impact="Large lists slow down other requests.",
        confirm="""
            - List the clients by the bytes of their lists, and the slow requests. This needs Quorate members, and the
              root role.
              $ quorate clients --sort lists
              $ quorate slow
            - On an upstream member's machine, the log has the address and range of each slow request.
              $ journalctl -u etcd | grep 'request stats'
        """,
        fix="""
            - Change the client to list once, and then to watch from the revision of that list.
            - If it must poll, make it poll less often, read a narrower prefix, or request only keys or a count.
            - If the client is a Kubernetes API server, it forwards the lists of its own clients. Find them in its audit
              log, and change them to use an informer.
        """,
    ),
}
