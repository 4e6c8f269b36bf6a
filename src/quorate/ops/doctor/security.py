"""Those checks of `etcdctl doctor` that ask who can reach the cluster, and how long its certificates hold."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from datetime import timedelta
from urllib.parse import urlsplit

from quorate.base.addresses import parse_address
from quorate.ops.doctor.finding import ERROR, WARNING, Found
from quorate.ops.probe.cluster import ClusterState, MemberState
from quorate.ops.probe.scrape import Validity
from quorate.proto import rpc_pb2 as pb

CERTIFICATE_DAYS, CERTIFICATE_SHARE = 30, 0.1  # less than both is left: who renews by a program does so earlier
URGENT_DAYS, URGENT_SHARE = 7, 0.05
RENEW = "renew it; members take new files while they run"
ROUND = timedelta(hours=1)  # for a restart of all members, one by one
ADD_FIRST = (
    "first add a new authority to all trusted files, of members and clients, and restart the members one by one; only "
    "then renew their certificates with it"
)
ALL_AT_ONCE = (
    "put both in place, a new authority in all trusted files, of members and clients, and certificates that it has "
    "signed; only then restart the members one by one, for whoever restarts with an old certificate stays out; "
    "the first are back only when most are restarted"
)
PEER_TLS = "docs/deploying.md, TLS between members"
CLOSE_PEERS = "--peer-trusted-ca-file and --peer-client-cert-auth"
FOR_CLIENTS_FIRST = (
    "first give all members peer certificates that are for clients, too (clientAuth), of an authority that all trust "
    "already, for with those that they show now they would refuse each other; then "
)
SELF_SIGNED = (
    "stop all members, then start them with certificates of one authority, for servers and clients (--peer-cert-file, "
    f"--peer-key-file), {CLOSE_PEERS}, and without --peer-auto-tls: one by one they would lose each other"
)


def _until(state: ClusterState, certificate: Validity | None, whose: str, advice: str = RENEW) -> Found:
    if certificate is None:
        return
    left, whole = certificate.end - state.now, certificate.end - certificate.begin
    if left > min(timedelta(days=CERTIFICATE_DAYS), whole * CERTIFICATE_SHARE):
        return
    severity = ERROR if left < min(timedelta(days=URGENT_DAYS), whole * URGENT_SHARE) else WARNING
    ends = "has ended on" if left < timedelta(0) else "ends on"
    when = (
        f"{certificate.end:%Y-%m-%d}"
        if whole > timedelta(days=URGENT_DAYS)
        else f"{certificate.end:%Y-%m-%d %H:%M} UTC"
    )
    what = f"the intermediate authority {certificate.authority} of" if certificate.authority else "the certificate of"
    yield severity, f"{what} {whose} {ends} {when}", advice


def member_certificate(state: ClusterState) -> Found:
    for member in state.answering():
        yield from _until(state, member.certificate, member.endpoint)
        if member.peer_door.certificate != member.certificate:
            yield from _until(state, member.peer_door.certificate, f"{member.endpoint} for other members")


def client_certificate(state: ClusterState) -> Found:
    """The certificate by which we came."""
    yield from _until(state, state.client_certificate, "this client")


def authority_certificate(state: ClusterState) -> Found:
    """Authorities, with which everything ends that they have signed."""
    for name, certificate in state.authorities.items():
        advice = ADD_FIRST if certificate.end - state.now > ROUND else ALL_AT_ONCE
        yield from _until(state, certificate, f"the authority {name}", advice)


def _in_reach(url: str) -> bool:
    """Tell whether other machines reach a URL."""
    parts = urlsplit(url)
    if parts.scheme not in ("http", "https") or parts.hostname in (None, "localhost"):
        return False
    address = parse_address(parts.hostname or "")
    return address is None or not address.is_loopback


def _open_urls(
    state: ClusterState, of: Callable[[pb.Member], Iterable[str]], is_open: Callable[[MemberState], bool]
) -> list[str]:
    """Return the members' URLs that are in others' reach and ask for no certificate."""
    with_tls = {member.id for member in state.answering() if is_open(member)}
    return [
        url
        for member in state.listed()
        for url in of(member)
        if _in_reach(url) and (url.startswith("http:") or member.ID in with_tls)
    ]


def open_to_all(state: ClusterState) -> Found:
    """Data that whoever reaches the port can read and change."""
    urls = _open_urls(state, lambda member: member.clientURLs, lambda member: member.is_open)
    if urls and state.auth_enabled is False:
        lacks = "no TLS" if urls[0].startswith("http:") else "its TLS asks for no certificate"
        flags = "--cert-file, --key-file, --trusted-ca-file and --client-cert-auth"
        advice = f"{flags}; or a user for every client, and then `etcdctl auth enable`; a firewall at least"
        yield WARNING, f"anybody who reaches {urls[0]} can read and change everything: {lacks}, no users", advice


def _close_peers(shown: Iterable[Validity | None]) -> str:
    """Return how members that show each other these certificates come to ask for them, too."""
    certificates = [each for each in shown if each is not None]
    if any(each.chain and each.chain[0].issuer == each.chain[0].subject for each in certificates):
        return SELF_SIGNED
    first = "" if all(each.is_for_clients() for each in certificates) else FOR_CLIENTS_FIRST
    again = "the next one only when `etcdctl doctor`, half a minute later, finds no error and no peers-apart"
    return f"{first}restart each with {CLOSE_PEERS}, {again}"


def open_peers(state: ClusterState) -> Found:
    """Peers that anybody may join although clients must show who they are."""
    urls = _open_urls(state, lambda member: member.peerURLs, lambda member: member.peer_door.is_open)
    if urls and not any(open_to_all(state)):
        lacks = "without TLS" if urls[0].startswith("http:") else "with a TLS that asks for no certificate"
        text = f"members talk to each other {lacks} ({urls[0]}): whoever reaches that port is a member, too"
        advice = f"keep to the order of {PEER_TLS}: in another one they lose each other"
        if not urls[0].startswith("http:"):
            advice = _close_peers([each.peer_door.certificate for each in state.answering()])
        yield WARNING, text, advice


def peer_urls(state: ClusterState) -> Found:
    """Members that the others are to reach by TLS, and that speak none."""
    for member in state.answering():
        if member.peer_door.in_clear:
            text = f"other members look for {member.endpoint} by https, but its peer port speaks no TLS"
            advice = f"restart it with https in --listen-peer-urls, and then the next one: the end of {PEER_TLS}"
            yield ERROR, f"{text}: connections that break do not come back", advice
