"""The names in a certificate, and whether they match a host. Source: VerifyHostname in Go's crypto/x509."""

import re

from quorate.base.addresses import Address, parse_address

_LABEL = re.compile(r"[a-z0-9_][a-z0-9_-]*")
_NAMES_SHOWN_MAX = 100


class Identity:
    """The common name, the subject alternative names and the serial number of a certificate."""

    def __init__(self, common_name: str, dns_names: list[str], addresses: list[Address], serial: int) -> None:
        self.common_name = common_name
        self.dns_names = dns_names
        self.addresses = addresses
        self.serial = serial

    def is_for(self, host: str) -> bool:
        """Tell whether a subject alternative name matches a host name or address."""
        address = parse_address(host[1:-1] if len(host) > 2 and host[0] == "[" and host[-1] == "]" else host)
        if address is not None:
            return any(address == _unmapped(each) for each in self.addresses)
        return any(matches(pattern, host) for pattern in self.dns_names)

    def not_for(self, host: str) -> str:
        """Return Go's error text for a host that does not match."""
        if parse_address(host) is None:
            names, kind = self.dns_names, "names"
            absent = f"x509: certificate is not valid for any names, but wanted to match {host}"
        else:
            names, kind = [str(_unmapped(each)) for each in self.addresses], "IP SANs"
            absent = f"x509: cannot validate certificate for {host} because it doesn't contain any IP SANs"
        if len(names) >= _NAMES_SHOWN_MAX:
            return f"x509: certificate is valid for {len(names)} {kind}, but none matched {host}"
        return f"x509: certificate is valid for {', '.join(names)}, not {host}" if any(names) else absent


def _unmapped(address: Address) -> Address:
    return getattr(address, "ipv4_mapped", None) or address


def matches(pattern: str, host: str) -> bool:
    """Tell whether a DNS name of a certificate matches a host. If either is not a valid name, they must be equal."""
    if not (pattern + host).isascii():
        return False
    pattern, host = pattern.lower(), host.lower()
    labels = host.removesuffix(".").split(".")
    wanted = pattern.split(".")
    wildcard = pattern.startswith("*.")
    if not all(_LABEL.fullmatch(label) for label in (*labels, *wanted[wildcard:])):
        return pattern == host and host not in ("", ".")
    return labels[wildcard:] == wanted[wildcard:]
