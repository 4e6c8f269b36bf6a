"""The commands and flags of etcdctl v2, with upstream's help texts, and the v3 equivalents of the store commands."""

from quorate.cli.framework.command import Command
from quorate.cli.framework.flags import seconds, switch, text

FLAGS = (
    switch("debug", "output cURL commands which can be used to reproduce the request"),
    switch("no-sync", "don't synchronize cluster information before sending request"),
    text("output", "output response in the given format (`simple`, `extended` or `json`)", "simple", "o"),
    text("discovery-srv", "domain name to query for SRV records describing cluster endpoints", "", "D"),
    switch("insecure-discovery", "accept insecure SRV records describing cluster endpoints"),
    text("peers", 'DEPRECATED - "--endpoints" should be used instead', "", "C"),
    text("endpoint", 'DEPRECATED - "--endpoints" should be used instead'),
    text(
        "endpoints",
        'a comma-delimited list of machine addresses in the cluster (default: "http://127.0.0.1:2379,'
        'http://127.0.0.1:4001")',
    ),
    text("cert-file", "identify HTTPS client using this SSL certificate file"),
    text("key-file", "identify HTTPS client using this SSL key file"),
    text("ca-file", "verify certificates of HTTPS-enabled servers using this CA bundle"),
    text("username", "provide username[:password] and prompt if password is not supplied.", "", "u"),
    seconds("timeout", "connection timeout per request", 2),
    seconds("total-timeout", "timeout for the command execution (except watch)", 5),
)
HELP = switch("help", "show help", short="h")
VERSION = switch("version", "print the version", short="v")
FOREVER = switch("forever", "forever check the health every 10 second until CTRL+C", short="f")

ROOT = Command(
    "etcdctl",
    "A simple command line client for etcd.",
    flags=FLAGS,
    commands=[
        Command("backup", "--data-dir=... --backup-dir={output}"),
        Command("cluster-health", "check the health of the etcd cluster", "members:cluster_health", [FOREVER]),
        Command("mk", "make a new key with a given value"),
        Command("mkdir", "make a new directory"),
        Command("rm", "remove a key or a directory"),
        Command("rmdir", "removes the key if it is an empty directory or a key-value pair"),
        Command("get", "retrieve the value of a key"),
        Command("ls", "retrieve a directory"),
        Command("set", "set the value of a key"),
        Command("setdir", "create a new directory or update an existing directory TTL"),
        Command("update", "update an existing key with a given value"),
        Command("updatedir", "update an existing directory"),
        Command("watch", "watch a key for changes"),
        Command("exec-watch", "watch a key for changes and exec an executable"),
        Command(
            "member",
            "member add, remove and list subcommands",
            commands=[
                Command("list", "enumerate existing cluster members", "members:list_all"),
                Command("add <name> <peerURL>", "add a new member to the etcd cluster", "members:add"),
                Command("remove <memberID>", "remove an existing member from the etcd cluster", "members:remove"),
                Command(
                    "update <memberID> <peerURLs>", "update an existing member in the etcd cluster", "members:update"
                ),
            ],
        ),
        Command("user", "user add, grant and revoke subcommands"),
        Command("role", "role add, grant and revoke subcommands"),
        Command("auth", "overall auth controls"),
    ],
)

INSTEAD = {
    "backup": "etcdutl backup",
    "mk": "etcdctl put",
    "rm": "etcdctl del",
    "rmdir": "etcdctl del",
    "get": "etcdctl get --print-value-only",
    "ls": "etcdctl get --prefix --keys-only",
    "set": "etcdctl put",
    "update": "etcdctl put",
    "watch": "etcdctl watch",
    "exec-watch": "etcdctl watch",
    "user": "etcdctl user",
    "role": "etcdctl role",
    "auth": "etcdctl auth",
}
