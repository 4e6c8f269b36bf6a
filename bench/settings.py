"""The settings that every benchmark gives to the two servers."""

from tests.support.oracle import Member
from tests.support.ports import free_port

# As in deploy/kubernetes/etcd.yaml.
QUORATE_SETTINGS = {"ETCD_AUTOPILOT": "true", "ETCD_AUTO_MEMBERSHIP": "true", "ETCD_LIMIT_PREFIX_GROWTH": "true"}


def tuned(member: Member) -> Member:
    """Give Quorate the settings of deploy/, or etcd `--listen-client-http-urls`, before the member starts.

    If its client port also serves HTTP, etcd serves gRPC over TLS through Go's HTTP server, which is much slower.
    """
    if member.kind == "quorate":
        member.env |= QUORATE_SETTINGS
    else:
        member.http_listen_port = free_port()
    return member
