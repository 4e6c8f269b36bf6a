"""Finds the members of a new cluster in a domain's SRV records (--discovery-srv, --discovery-srv-name).

Source: etcd's server/embed/config.go (PeerURLsMapAndToken, GetDNSClusterNames).
"""

from typing import Final

from quorate.base.dns import MEMBERS, LookupFailedError, Names, initial_members, service_of
from quorate.base.start_error import StartError
from quorate.interfaces import Log
from quorate.membership.member import parse_initial_cluster
from quorate.runtime.settings import MemberSettings

_CALLER: Final = "embed/config.go"


def members_of_domain(settings: MemberSettings, log: Log) -> dict[str, list[str]]:
    """Return the peer URLs of the initial members by name. Raises StartError."""
    name, own = settings.server.name, settings.peer_urls()
    found: list[str] = []
    problems: list[str] = []
    for scheme, section in (("https", "etcd-server-ssl"), ("http", "etcd-server")):
        service = service_of(MEMBERS, settings.srv_name, scheme)
        members: list[str] = []
        failed: dict[str, str] = {}
        try:
            members = initial_members(Names(), scheme, service, name, settings.srv_domain, own)
        except LookupFailedError as error:
            problems.append(str(error))
            failed = {"error": str(error)}
        found.extend(members)
        log.info(
            _CALLER,
            f"get cluster for {section} SRV",
            service_scheme=scheme,
            service_name=service,
            server_name=name,
            discovery_srv=settings.srv_domain,
            advertise_peer_urls=own,
            found_cluster=members,
            **failed,
        )
    text = "\n".join(problems)
    if problems:
        log.warn(_CALLER, "failed to resolve during SRV discovery", error=text)
    if not found and problems:
        raise StartError(f"error setting up initial cluster: {text}")
    for member in found:
        log.info(_CALLER, "got bootstrap from DNS for etcd-server", node=member)
    try:
        urls = parse_initial_cluster(",".join(found))
    except ValueError as error:
        raise StartError(f"error setting up initial cluster: {error}") from None
    if found and name not in urls:
        raise StartError(f'error setting up initial cluster: cannot find local etcd member "{name}" in SRV records')
    return urls
