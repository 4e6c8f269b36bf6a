"""Discovers client endpoints from SRV records, for `etcd gateway`, `etcd grpc-proxy` and etcdctl.

Unless --insecure-discovery is set, `discover` keeps only https endpoints whose certificate is valid for the domain.

Source: etcd's server/etcdmain/util.go, client/pkg/transport/tls.go.
"""

import socket
from contextlib import suppress
from dataclasses import dataclass
from typing import Final

from quorate.base.dns import CLIENTS, LookupFailedError, Names, Service, service_of
from quorate.client.target import TlsOptions
from quorate.interfaces import Log

_CALLER: Final = "etcdmain/util.go"
_DIAL_S: Final = 10.0


@dataclass(frozen=True)
class Found:
    """An endpoint's URL and its SRV record."""

    url: str
    service: Service


def discover(log: Log, domain: str, ca_file: str, insecure: bool, service_name: str) -> list[Found]:
    """Return a domain's endpoints, or an empty list if `domain` is empty. Raises LookupFailedError."""
    if not domain:
        return []
    found = look_up(domain, service_name)
    log.info(_CALLER, "discovered cluster from SRV", srv_server=domain, endpoints=[each.url for each in found])
    if insecure:
        return found
    log.info(_CALLER, "validating discovered SRV endpoints", srv_server=domain, endpoints=[each.url for each in found])
    problems = [_validate(each, domain, ca_file) for each in found]
    good = [each for each, problem in zip(found, problems, strict=True) if not problem]
    urls = [each.url for each in good]
    if any(problems):
        text = ",".join(filter(None, problems))
        log.warn(_CALLER, "failed to validate discovered endpoints", srv_server=domain, endpoints=urls, error=text)
    else:
        log.info(_CALLER, "using validated discovered SRV endpoints", srv_server=domain, endpoints=urls)
    return good


def look_up(domain: str, service_name: str) -> list[Found]:
    """Return the endpoints of a domain, the secure ones first. Raises LookupFailedError when there are none."""
    names = Names()
    found: list[Found] = []
    problems = []
    for scheme in ("https", "http"):
        try:
            services = names.services(service_of(CLIENTS, service_name, scheme), domain)
        except LookupFailedError as error:
            problems.append(str(error))
            continue
        found += [Found(f"{scheme}://{service.host_port}", service) for service in services]
    if len(problems) == 2:
        raise LookupFailedError(f"dns lookup errors: {problems[0]} and {problems[1]}")
    return found


def _validate(found: Found, domain: str, ca_file: str) -> str:
    """Return why an endpoint is not acceptable, or "" if it is."""
    if not found.url.startswith("https://"):
        return f'"{found.url}" is insecure'
    try:
        context = TlsOptions(ca_file).context()
        addresses = Names().addresses(found.service.target)
        with _dial(addresses, found.service.port) as plain, context.wrap_socket(plain, server_hostname=domain):
            return ""
    except (OSError, LookupFailedError) as error:
        return str(error)


def _dial(addresses: list[str], port: int) -> socket.socket:
    """Connect to the first address that accepts. Raises OSError."""
    for address in addresses[:-1]:
        with suppress(OSError):
            return socket.create_connection((address, port), _DIAL_S / len(addresses))
    return socket.create_connection((addresses[-1], port), _DIAL_S)
