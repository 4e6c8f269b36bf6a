"""Runs Quorate members inside a test process, without a binary or a container.

    with EmbeddedMember() as etcd, etcd.client() as client:
        client.put("k", "v")

An embedded member is the same server as the `etcd` command, in a thread of its own. By default it uses free loopback
ports and a temporary directory, without fsync. Any etcd client can connect to it.

Reading order: `member`, `keywords` (its settings), `ports`, `cluster` (several members), `fixtures` (re-exports the
pytest plugin `quorate_pytest`).
"""

# Lazy, so that importing `quorate.testing.fixtures` does not load the server.
lazy from quorate.testing.cluster import EmbeddedCluster
lazy from quorate.testing.member import EmbeddedMember

__all__ = ["EmbeddedCluster", "EmbeddedMember"]
