"""How to reach a cluster, and each of its members."""

from __future__ import annotations

import asyncio
import base64
import json
from collections import Counter
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass

from quorate.client.aio import Client
from quorate.client.errors import EtcdError
from quorate.client.target import Target, TlsOptions, parse_targets
from quorate.errors import UNAVAILABLE
from quorate.ops.probe.scrape import takes_connections
from quorate.proto import rpc_pb2 as pb

FOUND_S = 1.0  # the patience with an address that we could do without
_HERE = ("localhost", "127.0.0.1", "::1", "")  # the hosts of endpoints on this machine; a unix socket has none


@dataclass(frozen=True)
class Access:
    """How to reach a cluster: what etcdctl's flags say, by the names of `Client`'s options."""

    endpoints: Sequence[str]
    tls: TlsOptions | None = None
    user: str = ""
    password: str = ""
    token: str = ""  # one that was signed for us, instead of a user
    timeout_s: float = 5.0
    connect_timeout_s: float = 2.0
    keepalive_s: float = 10.0
    keepalive_timeout_s: float = 6.0
    max_receive_bytes: int = 2**31 - 1

    def name(self) -> str:
        """Return as whom we ask: the user, or the one that the token names."""
        claims = self.token.partition(".")[2].partition(".")[0]
        with suppress(ValueError, KeyError):
            return self.user or str(json.loads(base64.urlsafe_b64decode(f"{claims}=="))["username"])
        return ""

    def client(self, *endpoints: str) -> Client:
        """Return a client of the whole cluster, or of some of its endpoints.

        Raises EtcdError for one where a password or token would go in clear, and must not.
        """
        if not all(self.is_safe(endpoint) for endpoint in endpoints):
            raise EtcdError(UNAVAILABLE, "it has no TLS there, and credentials are not sent in clear")
        return Client(**{**vars(self), "endpoints": endpoints or self.endpoints})

    def is_safe(self, endpoint: str) -> bool:
        """Tell whether we may go there with the credentials that we have."""
        named = [self.target(each) for each in self.endpoints]
        return not (self.user or self.token) or keeps_secrets(named, self.target(endpoint))

    def target(self, endpoint: str) -> Target:
        return parse_targets([endpoint], self.tls is not None)[0]


def keeps_secrets(named: Sequence[Target], target: Target) -> bool:
    """Tell whether credentials may go to a target that members advertise.

    In clear they may not where the cluster was named with TLS, nor leave this machine where all that was named is on
    it: that may be the end of a tunnel.
    """
    if target.tls or named[0].tls:
        return target.tls
    return target.host in _HERE or any(each.host not in _HERE for each in named)


async def find_endpoints(access: Access, listed: Sequence[pb.Member], reached: Mapping[int, str]) -> dict[int, str]:
    """Return by which endpoint to ask each of the listed members that has one: that which was given, else its own.

    `reached` has by id those that have answered through a given endpoint. Such a one is kept: at what a member
    advertises there may be another etcd with the same ids. Only where it leads to several members (a load balancer), it
    is for those that cannot be reached otherwise; so is what several advertise. Of several URLs some may be for an
    inner network.
    """
    given = {endpoint.rpartition("//")[2]: endpoint for endpoint in access.endpoints}
    silent = [endpoint for endpoint in access.endpoints if endpoint not in reached.values()]
    advertised = Counter(url for member in listed for url in member.clientURLs)

    async def find(member: pb.Member) -> str:
        urls = [url for url in member.clientURLs if advertised[url] == 1]
        urls = [url for url in urls if access.is_safe(url)] or urls
        if not urls:
            return reached.get(member.ID) or (silent.pop(0) if silent else member.clientURLs[0])
        own = next((given[url.rpartition("//")[2]] for url in urls if url.rpartition("//")[2] in given), "")
        if not own and len(urls) > 1:
            taken = await asyncio.gather(*[takes_connections(access.target(url)) for url in urls])
            own = next((url for url, is_taken in zip(urls, taken, strict=True) if is_taken), "")
        own = own or urls[0]
        other = reached.get(member.ID, own)
        if other != own and len(listed) > 1:
            here, *there = await asyncio.gather(*[_who_answers(access, each) for each in (own, other, other)])
            if here == member.ID and not {member.ID, 0}.issuperset(there):
                return own
        return other

    started = [member for member in listed if member.clientURLs or member.ID in reached]
    found = await asyncio.gather(*[find(member) for member in started])
    return {member.ID: endpoint for member, endpoint in zip(started, found, strict=True)}


async def _who_answers(access: Access, endpoint: str) -> int:
    """Return the id of the member to which a new connection leads, 0 where nobody answers soon."""
    with suppress(EtcdError, OSError):
        async with access.client(endpoint) as client:
            return (await client.status(timeout_s=FOUND_S)).header.member_id
    return 0
