"""DNS lookups: the SRV records of a domain, and the addresses of hosts.

    _etcd-server-ssl._tcp.DOMAIN, _etcd-server._tcp.DOMAIN      the members of a new cluster, for https and http
    _etcd-client-ssl._tcp.DOMAIN, _etcd-client._tcp.DOMAIN      client endpoints

With a service name NAME, the first label is `_etcd-server-ssl-NAME`, and so on. Lookups use the system's resolver,
unless $QUORATE_NAMESERVER names a server ("127.0.0.1:5353"). Every call blocks. The error texts are Go's.

Source: etcd's client/pkg/srv/srv.go, Go's net package (LookupSRV, ResolveTCPAddr).
"""

import os
import socket
from collections.abc import Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Final
from urllib.parse import urlsplit

from quorate.base.addresses import Address, parse_address
from quorate.base.resolv_conf import ResolvConf, read_resolv_conf

if TYPE_CHECKING:
    from dns.resolver import Answer, Resolver

NAMESERVER_VARIABLE: Final = "QUORATE_NAMESERVER"
HOSTS_FILE: Final = "/etc/hosts"
RESOLV_CONF: Final = "/etc/resolv.conf"
PORT: Final = 53
UDP_BYTES: Final = 1232  # the largest response that Go asks for
MEMBERS: Final = "etcd-server"
CLIENTS: Final = "etcd-client"


class LookupFailedError(Exception):
    """A name or record was not found, or the name server did not respond."""


def lookup_failed(host: str, error: OSError) -> LookupFailedError:
    """Convert an error of the system's resolver to Go's text."""
    not_found = error.errno in (socket.EAI_NONAME, getattr(socket, "EAI_NODATA", socket.EAI_NONAME))
    return LookupFailedError(f"lookup {host}: {'no such host' if not_found else error.strerror}")


@dataclass(frozen=True)
class Service:
    """One SRV record. As in Go, `target` ends with a dot."""

    target: str
    port: int
    priority: int
    weight: int

    @property
    def host_port(self) -> str:
        """The target as "host:port"."""
        return join_host_port(self.target, self.port)


def join_host_port(host: str, port: int | str) -> str:
    """Return "host:port", an IPv6 address in brackets."""
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def dial_error(address: str, error: OSError, network: str = "tcp") -> str:
    """Return Go's text for a failed connection attempt."""
    reason = (os.strerror(error.errno) if error.errno and os.name != "nt" else str(error)).lower()
    return f"dial {network} {address}: connect: {reason}"


def service_of(service: str, name: str, scheme: str) -> str:
    """Return a service's DNS label: `service`, then "-ssl" for https, then the cluster's service name if it has one."""
    if scheme == "https":
        service += "-ssl"
    return f"{service}-{name}" if name else service


class Names:
    """A DNS resolver. `nameserver` is the "host:port" of the server to query, or "" for the system's."""

    def __init__(self, nameserver: str | None = None) -> None:
        self.nameserver = os.environ.get(NAMESERVER_VARIABLE, "") if nameserver is None else nameserver

    def services(self, service: str, domain: str) -> list[Service]:
        """Return the SRV records of _SERVICE._tcp.DOMAIN in order of preference. Raises LookupFailedError."""
        answer = self._query(f"_{service}._tcp.{domain}", "SRV")
        records: list[Any] = answer.rrset.processing_order() if answer.rrset is not None else []
        return [Service(str(each.target), each.port, each.priority, each.weight) for each in records]

    def addresses(self, host: str) -> list[str]:
        """Return the addresses of a host, IPv4 first. Raises LookupFailedError if it has none."""
        if (literal := parse_address(host)) is not None:
            return [str(literal)]
        if self.nameserver and host.removesuffix(".") != "localhost":
            return self._query_addresses(host)
        try:
            found = socket.getaddrinfo(lookup_name(host), None, type=socket.SOCK_STREAM)
        except OSError as error:
            raise lookup_failed(host, error) from None
        found.sort(key=lambda each: each[0] != socket.AF_INET)
        return list(dict.fromkeys(str(each[4][0]) for each in found))

    def _query_addresses(self, host: str) -> list[str]:
        found: list[str] = []
        for kind in ("A", "AAAA"):
            try:
                found += [str(each) for each in self._query(host, kind)]
            except LookupFailedError:
                if kind == "AAAA" and not found:
                    raise
        return found

    def tcp_address(self, host_port: str) -> str:
        """Return "address:port" for "host:port", with the host's first address. Raises LookupFailedError."""
        return self.tcp_addresses(host_port)[0]

    def tcp_addresses(self, host_port: str) -> list[str]:
        """Like `tcp_address`, for the host's first address of each family, IPv4 first."""
        host, _, port = host_port.rpartition(":")
        first_of_family: dict[bool, str] = {}
        for address in self.addresses(host.strip("[]")):
            first_of_family.setdefault(":" in address, join_host_port(address, port))
        return list(first_of_family.values())

    def reverse(self, address: str) -> list[str]:
        """Return every name of an IP address: those in the hosts file, else its PTR records.

        Raises LookupFailedError.
        """
        ip = parse_address(address)
        if ip is None:
            raise LookupFailedError(f"lookup {address}: unrecognized address")
        return _names_in_hosts_file(ip) or [str(each) for each in self._query(f"{ip.reverse_pointer}.", "PTR")]

    def _query(self, name: str, kind: str) -> Answer:
        import dns.exception
        import dns.resolver

        conf = ResolvConf() if self.nameserver else read_resolv_conf(RESOLV_CONF)
        resolver, reason = self._resolver(conf), "no such host"
        # Go tries the next name after any failure, but dnspython only after NXDOMAIN.
        for each in filter(_is_valid, conf.names_to_try(name)):
            try:
                return resolver.resolve(each, kind, tcp=conf.use_tcp)
            except dns.resolver.NXDOMAIN, dns.resolver.NoAnswer:
                reason = "no such host"
            except dns.exception.Timeout:
                reason = "i/o timeout"
            except dns.exception.DNSException:
                reason = "server misbehaving"
        server = join_host_port(str(resolver.nameservers[0]), resolver.port)
        raise LookupFailedError(f"lookup {name} on {server}: {reason}")

    def _resolver(self, conf: ResolvConf) -> Resolver:
        import dns.resolver

        host, _, port = self.nameserver.rpartition(":")
        resolver = dns.resolver.Resolver(configure=False)
        resolver.nameservers = [host.strip("[]")] if self.nameserver else conf.servers or ["127.0.0.1"]
        resolver.port = int(port) if self.nameserver else PORT
        resolver.rotate = conf.rotate
        resolver.timeout = conf.timeout_s
        resolver.lifetime = conf.timeout_s * conf.attempts * len(resolver.nameservers)
        resolver.use_edns(0, 0, UDP_BYTES)
        return resolver


def _is_valid(name: str) -> bool:
    """Return whether DNS can encode a name. A search domain may give it an empty label, or make it too long."""
    import dns.exception
    import dns.name

    try:
        dns.name.from_text(name)
    except dns.exception.DNSException, ValueError:
        return False
    return True


def lookup_name(host: str) -> str:
    """Return the name to give to the system's resolver.

    A final dot keeps the search domains out, so it stays, unless the hosts file has the name: libc would not find it.
    """
    name = host.removesuffix(".")
    if name == host or name == "localhost":
        return name
    return name if any(name.lower() == each.lower() for words in _hosts_file() for each in words[1:]) else host


def _hosts_file() -> list[list[str]]:
    """Return the words of each line: an address, and its names."""
    try:
        with open(HOSTS_FILE, errors="replace") as file:
            return [words for line in file if (words := line.partition("#")[0].split())]
    except OSError:
        return []


def _names_in_hosts_file(address: Address) -> list[str]:
    return [name for words in _hosts_file() if parse_address(words[0]) == address for name in words[1:]]


def initial_members(
    names: Names, scheme: str, service: str, own_name: str, domain: str, own_urls: Sequence[str]
) -> list[str]:
    """Return "name=url" for each member in a domain's SRV records. Raises LookupFailedError if there is none.

    A record that resolves to the same address as one of `own_urls` is this member. The others are named "0", "1" and so
    on.
    """
    failed = f"error querying DNS SRV records for _{service} "
    members: list[str] = []
    problem = ""
    number = 0
    own = {names.tcp_address(urlsplit(url).netloc): url for url in own_urls}
    try:
        services = names.services(service, domain)
    except LookupFailedError as error:
        raise LookupFailedError(f"{failed}{error}") from None
    for each in services:
        try:
            own_url = own.get(names.tcp_address(each.host_port), "")
        except LookupFailedError as error:
            problem = str(error)
            continue
        name = own_name if own_url else ""
        if not name:
            name, number = str(number), number + 1
        url = f"{scheme}://{join_host_port(each.target.removesuffix('.'), each.port)}"
        if own_url and urlsplit(own_url).scheme != scheme:
            problem = f"bootstrap at {url} from DNS for {service} has scheme mismatch with expected peer {own_url}"
        else:
            members.append(f"{name}={url}")
    if not members and problem:
        raise LookupFailedError(f"{failed}{problem}")
    return members
