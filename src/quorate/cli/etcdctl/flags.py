"""The flags of commands that have many, or share them with `txn` or `watch -i`."""

from quorate.cli.framework.flags import UINT, number, switch, text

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
