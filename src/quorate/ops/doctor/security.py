"""The checks for expiring certificates, unauthenticated ports and conflicting permissions."""

from collections.abc import Callable, Iterable
from datetime import timedelta
from urllib.parse import urlsplit

from quorate.base.addresses import parse_address
from quorate.base.gotext import quote
from quorate.base.permissions import READWRITE, Grant, access_name
from quorate.base.shell import shell_word
from quorate.client.ranges import prefix_end, range_text
from quorate.ops.doctor.finding import ERROR, WARNING, Found
from quorate.ops.doctor.thresholds import CERTIFICATE_DAYS, CERTIFICATE_SHARE, URGENT_DAYS, URGENT_SHARE
from quorate.ops.probe.state import ClusterState, MemberState
from quorate.proto import rpc_pb2 as pb
from quorate.tls.validity import Validity

RENEW = "Renew the certificate. Members load new certificate files without a restart."
RENEW_CLIENT = "Renew the certificate, and install it on every client that uses it."
CONFLICTS_MAX = 10  # that are named in one report
RESTART_TIME = timedelta(hours=1)  # allowed for a rolling restart
ADD_CA_FIRST = (
    "First add a new CA to the trusted CA files of all members and clients, and restart upstream etcd members one at a "
    "time. Only then renew the certificates with the new CA."
)
REPLACE_TOGETHER = (
    "Do not restart any member yet, because it could not rejoin with its old certificate. Add a new CA to the trusted "
    "CA files of all members and clients, and install certificates signed by it. Then restart the members one at a "
    "time. The first ones may not rejoin until a majority has restarted."
)
PEER_AUTH_FLAGS = "--peer-trusted-ca-file and --peer-client-cert-auth"
ALLOW_CLIENT_AUTH_FIRST = (
    "First give all members peer certificates that also allow client authentication (clientAuth), from a CA that they "
    "already trust. They would reject each other's current certificates. "
)
SELF_SIGNED = (
    "Stop all members, because a rolling change would disconnect them. Start them without --peer-auto-tls, with server "
    f"and client certificates from one CA (--peer-cert-file, --peer-key-file), and with {PEER_AUTH_FLAGS}."
)


def _expiry(state: ClusterState, certificate: Validity | None, owner: str, advice: str = RENEW) -> Found:
    if certificate is None:
        return
    left, lifetime = certificate.end - state.now, certificate.end - certificate.begin
    if left > min(timedelta(days=CERTIFICATE_DAYS), lifetime * CERTIFICATE_SHARE):
        return
    severity = ERROR if left < min(timedelta(days=URGENT_DAYS), lifetime * URGENT_SHARE) else WARNING
    ends = "expired on" if left < timedelta(0) else "expires on"
    when = (
        f"{certificate.end:%Y-%m-%d}"
        if lifetime > timedelta(days=URGENT_DAYS)
        else f"{certificate.end:%Y-%m-%d %H:%M} UTC"
    )
    what = f"the intermediate CA {certificate.authority} of" if certificate.authority else "the certificate of"
    yield severity, f"{what} {owner} {ends} {when}", advice


def member_certificate(state: ClusterState) -> Found:
    """The certificates that the members' ports present, and those that only their metrics show."""
    for member in state.members:
        reported = member.reported_certificates()
        server = member.certificate or reported.get("server")
        peer = member.peer_port.certificate or reported.get("peer")
        found = list(_expiry(state, server, member.label))
        if member.has_expired() and (server is None or server.end > state.now):  # a CA, or the probe has failed
            found = [(ERROR, f"a certificate or CA of {member.label} has expired: {member.error}", RENEW)]
        yield from found
        if peer != server:
            yield from _expiry(state, peer, f"the peer port of {member.label}")
        if reported.get("peer-client") != reported.get("peer"):
            yield from _expiry(state, reported.get("peer-client"), f"{member.label} in --peer-client-cert-file")


def client_certificate(state: ClusterState) -> Found:
    """The certificate that doctor itself connected with."""
    yield from _expiry(state, state.client_certificate, "this client", RENEW_CLIENT)


def authority_certificate(state: ClusterState) -> Found:
    """CA certificates. When one expires, every certificate that it signed becomes invalid."""
    owners = {f"the CA {name}": certificate for name, certificate in state.authorities.items()}
    for use, flag in (("client-ca", "--trusted-ca-file"), ("peer-ca", "--peer-trusted-ca-file")):
        users: dict[Validity, list[str]] = {}
        for member in state.answering():
            reported = member.reported_certificates().get(use)
            if reported is not None and (use == "peer-ca" or reported not in state.authorities.values()):
                users.setdefault(reported, []).append(member.label)
        owners |= {f"the CA in {flag} of {', '.join(endpoints)}": each for each, endpoints in users.items()}
    for owner, certificate in owners.items():
        advice = ADD_CA_FIRST if certificate.end - state.now > RESTART_TIME else REPLACE_TOGETHER
        yield from _expiry(state, certificate, owner, advice)


def _is_exposed(url: str) -> bool:
    """Return whether other machines can reach a URL."""
    parts = urlsplit(url)
    if parts.scheme not in ("http", "https") or parts.hostname in (None, "localhost"):
        return False
    address = parse_address(parts.hostname or "")
    return address is None or not address.is_loopback


def _open_urls(
    state: ClusterState, of: Callable[[pb.Member], Iterable[str]], is_open: Callable[[MemberState], bool]
) -> list[str]:
    """Return the members' URLs that other machines can reach and that require no certificate."""
    with_tls = {member.id for member in state.answering() if is_open(member)}
    return [
        url
        for member in state.listed()
        for url in of(member)
        if _is_exposed(url) and (url.startswith("http:") or member.ID in with_tls)
    ]


def open_to_all(state: ClusterState) -> Found:
    """Client ports on which anyone can read and write all data."""
    urls = _open_urls(state, lambda member: member.clientURLs, lambda member: member.is_open)
    if urls and state.auth_enabled is False:
        lacks = "the port has no TLS" if urls[0].startswith("http:") else "no client certificate is required"
        text = f"anyone who can reach {urls[0]} can read and change all data: {lacks}, and authentication is disabled"
        advice = (
            "Restrict the port with a firewall. Then require client certificates (--cert-file, --key-file, "
            "--trusted-ca-file, --client-cert-auth), or create a user for every client and run `etcdctl auth enable`."
        )
        yield WARNING, text, advice


def _peer_auth_advice(shown: Iterable[Validity | None]) -> str:
    """Return how members with these peer certificates can start to require certificates from each other."""
    certificates = [each for each in shown if each is not None]
    if any(each.chain and each.chain[0].issuer == each.chain[0].subject for each in certificates):
        return SELF_SIGNED
    first = "" if all(each.is_for_clients() for each in certificates) else ALLOW_CLIENT_AUTH_FIRST
    return (
        f"{first}Restart one member at a time with {PEER_AUTH_FLAGS}. Wait 30 seconds after each restart, and continue "
        "only if `quorate doctor` reports no error and no peers-apart."
    )


def open_peers(state: ClusterState) -> Found:
    """Peer ports that anyone can use, although clients must authenticate."""
    urls = _open_urls(state, lambda member: member.peerURLs, lambda member: member.peer_port.is_open)
    if urls and not any(open_to_all(state)):
        lacks = "has no TLS" if urls[0].startswith("http:") else "requires no certificate"
        text = f"anyone who can reach {urls[0]} can act as a member: the peer port {lacks}"
        advice = "Enable peer TLS in the order that the runbook gives. Any other order disconnects the members."
        if not urls[0].startswith("http:"):
            advice = _peer_auth_advice([each.peer_port.certificate for each in state.answering()])
        yield WARNING, text, advice


def peer_urls(state: ClusterState) -> Found:
    """Members that advertise an https peer URL but serve plaintext there."""
    for member in state.answering():
        if member.peer_port.plaintext:
            text = f"{member.label} has an https peer URL but serves plaintext there, so its peers cannot reconnect"
            yield ERROR, text, "Restart it with https in --listen-peer-urls before you change the next member."


def _regrant_command(role: str, grant: Grant) -> str:
    """Return the commands that make `grant` the only entry for its range. They also work with upstream's etcdctl."""
    key, end = grant.key, grant.range_end
    if end == b"\0":
        flags, keys = ["--from-key"], [b"" if key == b"\0" else key]
    elif end == prefix_end(key):
        flags, keys = ["--prefix"], [key]
    else:
        flags, keys = [], [key, end] if end else [key]
    access = access_name(grant.access)
    if "\0" in role or any(b"\0" in each for each in keys):  # no command line can hold this byte
        return f"client.role_grant({role!r}, {access!r}, {key!r}, {end!r})"
    texts = [each.decode(errors="surrogateescape") for each in keys]
    if any(each.startswith("-") for each in [role, *texts]):
        flags.append("--")
    revoke, give = ["revoke-permission", *flags, role, *texts], ["grant-permission", *flags, role, access, *texts]
    return " && ".join(" ".join(["etcdctl", "role", *map(shell_word, words)]) for words in (revoke, give))


def role_conflicts(state: ClusterState) -> Found:
    """Roles with several types of access to one range, which a grant that did not take effect leaves behind."""
    named = state.conflicts[:CONFLICTS_MAX] if state.auth.has_names else []
    for role, entries in named:
        lowest = entries[0]
        kinds = " and ".join([access_name(each.access) for each in entries])
        keys = range_text(lowest.key, lowest.range_end)
        text = f"role {quote(role)} has {kinds} entries for {keys}, so its users can read and write there"
        advice = (
            f"If they should, run `{_regrant_command(role, lowest._replace(access=READWRITE))}`. To leave only "
            f"{access_name(lowest.access)} access, run `{_regrant_command(role, lowest)}`. With either choice, the "
            "range is briefly inaccessible."
        )
        yield WARNING, text, advice
    if rest := len(state.conflicts) - len(named):
        text = f"ranges with conflicting entries in a role that are not named here: {rest}"
        yield WARNING, text, "Run `quorate doctor` and fix the roles that it names, until it names no more."
