"""etcdctl's global flags, and the flags of commands that have many or share them with `txn`, `watch -i` or etcdutl."""

from quorate.cli.framework.flags import UINT, UNSIGNED_SIZE, Flag, number, seconds, strings, switch, text

WRITE_OUT_FLAG = text("write-out", "set the output format (fields, json, protobuf, simple, table)", "simple", "w")
WRITE_OUT_FLAG.completions = lambda: ("fields", "json", "protobuf", "simple", "table")
GLOBAL_FLAGS = [
    text(
        "auth-jwt-token",
        "JWT token used for authentication (if this option is used, --user and --password should not be set)",
    ),
    text("cacert", "verify certificates of TLS-enabled secure servers using this CA bundle"),
    text("cert", "identify secure client using this TLS certificate file"),
    seconds("command-timeout", "timeout for short running command (excluding dial timeout)", 5),
    switch("debug", "enable client-side debug logging"),
    seconds("dial-timeout", "dial timeout for client connections", 2),
    text("discovery-srv", "domain name to query for SRV records describing cluster endpoints", "", "d"),
    text("discovery-srv-name", "service name to query when using DNS discovery"),
    strings("endpoints", "gRPC endpoints", "127.0.0.1:2379"),
    switch("hex", "print byte strings as hex encoded strings"),
    switch("insecure-discovery", "accept insecure SRV records describing cluster endpoints", True),
    switch(
        "insecure-skip-tls-verify",
        "skip server certificate verification (CAUTION: this option should be enabled only for testing purposes)",
    ),
    switch("insecure-transport", "disable transport security for client connections", True),
    seconds("keepalive-time", "keepalive time for client connections", 2),
    seconds("keepalive-timeout", "keepalive timeout for client connections", 6),
    text("key", "identify secure client using this TLS key file"),
    number("max-recv-bytes", 'client-side response receive limit in bytes (if 0, it defaults to "math.MaxInt32")'),
    number(
        "max-request-bytes",
        "client-side request send limit in bytes (if 0, it defaults to 2.0 MiB (2 * 1024 * 1024).)",
    ),
    text(
        "password",
        "password for authentication (if this option is used, --user option shouldn't include password)",
    ),
    text("user", "username[:password] for authentication (prompt if password is not supplied)"),
    WRITE_OUT_FLAG.replace(completions=lambda: [*WRITE_OUT_FLAG.completions(), "yaml"]),
]

PUT_FLAGS = [
    switch("ignore-lease", "updates the key using its current lease"),
    switch("ignore-value", "updates the key using its current value"),
    text("lease", "lease ID (in hexadecimal) to attach to the key", "0"),
    switch("prev-kv", "return the previous key-value pair before modification"),
]
GET_FLAGS = [
    text("consistency", "Linearizable(l) or Serializable(s)", "l"),
    switch("count-only", "Get only the count"),
    switch("from-key", "Get keys that are greater than or equal to the given key using byte compare"),
    switch("keys-only", "Get only the keys"),
    number("limit", "Maximum number of results"),
    number("max-create-rev", "Maximum create revision"),
    number("max-mod-rev", "Maximum modification revision"),
    number("min-create-rev", "Minimum create revision"),
    number("min-mod-rev", "Minimum modification revision"),
    text("order", "Order of results; ASCEND or DESCEND (ASCEND by default)"),
    switch("prefix", "Get keys with matching prefix"),
    switch("print-value-only", 'Only write values when using the "simple" output format'),
    number("rev", "Specify the kv revision"),
    text("sort-by", "Sort target; CREATE, KEY, MODIFY, VALUE, or VERSION"),
    switch("stream", "Use the RangeStream RPC"),
]
AT_FLAG = text("at", 'read the keys as they were at a given time ("10 minutes ago", 14:05)', hidden=True)
DEL_FLAGS = [
    switch("from-key", "delete keys that are greater than or equal to the given key using byte compare"),
    switch("prefix", "delete keys with matching prefix"),
    switch("prev-kv", "return deleted key-value pairs"),
    switch("range", "delete range of keys"),
]
WATCH_FLAGS = [
    switch("interactive", "Interactive mode", short="i"),
    switch("prefix", "Watch on a prefix if prefix is set"),
    switch("prev-kv", "get the previous key-value pair before the event happens"),
    switch("progress-notify", "get periodic watch progress notification from server"),
    number("rev", "Revision to start watching"),
]
CLUSTER_FLAG = switch("cluster", "use all endpoints from the cluster member list")
MIRROR_FLAGS = [
    text("dest-cacert", "Verify certificates of TLS enabled secure servers using this CA bundle"),
    text("dest-cert", "Identify secure client using this TLS certificate file for the destination cluster"),
    switch("dest-insecure-transport", "Disable transport security for client connections", True),
    text("dest-key", "Identify secure client using this TLS key file"),
    text(
        "dest-password",
        "Destination password for authentication (if this option is used, --user option shouldn't include password)",
    ),
    text("dest-prefix", "destination prefix to mirror a prefix to a different prefix in the destination cluster"),
    text("dest-user", "Destination username[:password] for authentication (prompt if password is not supplied)"),
    number("max-txn-ops", "Maximum number of operations permitted in a transaction during syncing updates.", 128, UINT),
    switch("no-dest-prefix", "mirror key-values to the root of the destination cluster"),
    text("prefix", "Key-value prefix to mirror"),
    switch(
        "prune",
        "Delete keys under the destination prefix that the source lacks; =false keeps them (default: refuse to start)",
    ).replace(hidden=True),
    number("rev", "Specify the kv revision to start to mirror"),
]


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
