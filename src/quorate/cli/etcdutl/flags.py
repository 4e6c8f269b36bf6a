"""The flags that etcdctl's offline commands share with etcdutl."""

from quorate.cli.framework.flags import UINT, UNSIGNED_SIZE, Flag, number, switch, text


def restore_flags(target: str) -> list[Flag]:
    """Return the flags of `snapshot restore`. `target` is the name of the output directory in help."""
    return [
        number(
            "bump-revision",
            "How much to increase the latest revision after restore. Without this flag, it is increased by 1000000000 "
            "and marked compacted, and the cluster ID depends on the file. With any value, even 0, revisions and IDs "
            "are etcd's",
            0,
            UINT,
        ),
        text("data-dir", f"Path to the {target} directory"),
        text(
            "initial-advertise-peer-urls",
            "List of this member's peer URLs to advertise to the rest of the cluster",
            "http://localhost:2380",
        ),
        text("initial-cluster", "Initial cluster configuration for restore bootstrap", "default=http://localhost:2380"),
        text(
            "initial-cluster-token",
            "Initial cluster token for the etcd cluster during restore bootstrap",
            "etcd-cluster",
        ),
        number(
            "initial-memory-map-size",
            "Initial memory map size of the database in bytes. It uses the default value if not defined or defined to "
            "0",
            10 << 30,
            UNSIGNED_SIZE,
        ),
        switch(
            "mark-compacted",
            "Mark the latest revision after restore as the point of scheduled compaction (required if --bump-revision "
            "> 0, disallowed otherwise)",
        ),
        text("name", "Human-readable name for this member", "default"),
        switch("skip-hash-check", "Ignore snapshot integrity hash value (required if copied from data directory)"),
        text("wal-dir", "Path to the WAL directory (use --data-dir if none given)"),
    ]
