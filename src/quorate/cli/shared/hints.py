"""Advice that follows an error. It is printed only on a terminal, so scripts see upstream's output."""

OLD_FLAGS = "use --cacert, --cert and --key, or set ETCDCTL_API=2 for the v2 flags"
USER = "authenticate with --user NAME (prompts for the password), or set ETCDCTL_USER"
REVISION = "omit --rev to read the current revision; `etcdctl get KEY -w json` shows its number"
HINTS = (
    ("unknown flag: --ca-file", OLD_FLAGS),
    ("unknown flag: --cert-file", OLD_FLAGS),
    ("unknown flag: --key-file", OLD_FLAGS),
    ('unknown command "cluster-health"', "use `etcdctl endpoint health --cluster`, or set ETCDCTL_API=2"),
    ("unknown flag", "list the flags with `etcdctl COMMAND --help`"),
    (
        "context deadline exceeded",
        "check that the member is running, and that --endpoints (or ETCDCTL_ENDPOINTS) points to it. For TLS, use "
        "https:// with --cacert, --cert and --key. If the cluster is slow, raise --command-timeout",
    ),
    ("no available endpoints", "give a member's client URL with --endpoints"),
    ("database space exceeded", "run `quorate maintain`, which compacts, defragments and disarms the NOSPACE alarm"),
    ("Run make-mirror", ""),  # the error has its own advice
    ("required revision has been compacted", REVISION),
    ("required revision is a future revision", REVISION),
    ("user name is empty", USER),
    ("authentication failed", "check the user name and password in --user and --password, or in ETCDCTL_USER"),
    ("invalid auth token", USER),
    ("permission denied", "use another --user, or ask an administrator to run `etcdctl role grant-permission`"),
    ("root user does not exist", "run `etcdctl user add root` first"),
    ("requested lease not found", "list the active leases with `etcdctl lease list`"),
    ("member not found", "list the member IDs with `etcdctl member list`"),
    ("unhealthy cluster", "run `quorate doctor`, or `etcdctl endpoint status --cluster` for each member's state"),
    ("no leader", "run `quorate doctor`; electing a leader needs a quorum (more than half of the voting members)"),
    ("can only promote a learner member which is in sync", "wait until the learner has caught up, then retry"),
    ("did you mean --peer-urls", "use `etcdctl member add NAME --peer-urls=URL`"),
    ("not empty or could not be read", "give a new or empty directory with --data-dir"),
    ("missing hash but --skip-hash-check=false", "if the file was copied from a data directory, add --skip-hash-check"),
    ("KeyFile and CertFile must both be present", "give both --cert and --key"),
    ("malformed comparison", "see the syntax in `etcdctl txn --help`; the input must be UTF-8, not UTF-16"),
    ("no such host", "check the host name, or use an IP address"),
)


def hint(text: str) -> str:
    """Return the advice for an error text, or "" if there is none."""
    return next((advice for part, advice in HINTS if part in text), "")
