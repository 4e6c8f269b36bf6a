"""Name constraints and certificate policies of a chain. Source: constraints.go and verify.go in Go's crypto/x509.

A chain starts with the leaf and ends with the trusted certificate.
"""

from collections.abc import Sequence
from ipaddress import ip_address

from quorate.base.addresses import parse_address
from quorate.base.gotext import quote
from quorate.tls.certificate import DNS, EMAIL, IP, URI, Certificate, is_domain

_KINDS = {IP: "IP address", DNS: "DNS name", URI: "URI", EMAIL: "email address"}
_IPV4_MAPPED = bytes(10) + b"\xff\xff"
_ANY_POLICY = "2.5.29.32.0"


def name_problem(chain: Sequence[Certificate]) -> str:
    """Return which name is not allowed by a CA above it, or "" if all are allowed."""
    for depth, ca in enumerate(chain):
        if ca.permitted or ca.excluded:
            for certificate in chain[:depth]:
                for kind in _KINDS:
                    for name in certificate.names.get(kind, ()):
                        if problem := _check_name(ca, kind, name):
                            return problem
    return ""


def name_checks(chain: Sequence[Certificate]) -> int:
    """Return an upper bound of the comparisons that `name_problem` makes."""
    names = sum(len(each) for certificate in chain for each in certificate.names.values())
    return names * sum(len(each) for ca in chain for each in (*ca.permitted.values(), *ca.excluded.values()))


def _check_name(ca: Certificate, kind: int, name: bytes) -> str:
    shown = f"{_KINDS[kind]} {quote(str(ip_address(name)) if kind == IP else name.decode())}"
    domain = "" if kind == IP else _domain(kind, name.decode().lower())
    if domain is None:
        return f"{shown} cannot be matched against constraints"

    def within(constraint: bytes, excluding: bool) -> bool:
        if kind == IP:
            return _within_network(name, constraint, excluding)
        if kind == EMAIL and b"@" in constraint:
            return name.rpartition(b"@")[0] == constraint.rpartition(b"@")[0] and name.lower() == constraint.lower()
        return _within_domain(domain, constraint.decode().lower(), excluding)

    permitted = ca.permitted.get(kind)
    if permitted and not any(within(each, False) for each in permitted):
        return f"{shown} is not permitted by any constraint"
    for each in ca.excluded.get(kind, ()):
        if within(each, True):
            return f"{shown} is excluded by constraint {quote(_network(each) if kind == IP else each.decode())}"
    return ""


def _domain(kind: int, name: str) -> str | None:
    """Return the part of a name that constraints apply to, or None if it has none."""
    if kind == EMAIL:
        local, _, name = name.rpartition("@")
        if not local:
            return None
    elif kind == URI:
        from urllib.parse import urlsplit

        try:
            name = urlsplit(name).hostname or ""
        except ValueError:
            return None
        if not name or parse_address(name) is not None:
            return None
    return name if is_domain(name) else None


def _within_network(address: bytes, constraint: bytes, excluding: bool) -> bool:
    # An IPv4-mapped address matches an IPv4 host. So IPv4 ranges exclude it, and a range like ::/0 does not permit it.
    if address.startswith(_IPV4_MAPPED):
        if not excluding and not constraint.startswith(_IPV4_MAPPED):
            return False
        address = address[-len(constraint) // 2 :]
    network, mask = constraint[: len(address)], int.from_bytes(constraint[len(address) :])
    return len(constraint) == 2 * len(address) and not (int.from_bytes(address) ^ int.from_bytes(network)) & mask


def _within_domain(name: str, constraint: str, excluding: bool) -> bool:
    if not constraint or name == constraint or name.endswith("." + constraint.removeprefix(".")):
        return True
    # A wildcard is excluded if it can stand for an excluded name.
    return excluding and name.startswith("*") and "." in name and name.partition(".")[2] == constraint.partition(".")[2]


def _network(packed: bytes) -> str:
    size = len(packed) // 2
    return f"{ip_address(packed[:size])}/{int.from_bytes(packed[size:]).bit_count()}"


def policies_valid(chain: Sequence[Certificate]) -> bool:
    """Tell whether a chain satisfies its own policy constraints (RFC 5280, section 6.1; any policy is acceptable).

    Only the deepest level of the policy graph decides that, so `level` is all that is kept of it: each valid policy,
    with the policies that it expects in the next certificate.
    """
    level = {_ANY_POLICY: {_ANY_POLICY}}
    explicit = mapping = any_policy = len(chain)  # the number of certificates until each restriction applies
    for depth in reversed(range(len(chain) - 1)):
        certificate = chain[depth]
        self_issued = certificate.issuer == certificate.subject
        expected = set().union(*level.values())
        valid = {each for each in certificate.policies if each in expected or _ANY_POLICY in level} - {_ANY_POLICY}
        if _ANY_POLICY in certificate.policies and (any_policy > 0 or (depth > 0 and self_issued)):
            valid |= expected
        level = {each: {each} for each in valid}
        if depth == 0:
            explicit = 0 if certificate.require_explicit_policy == 0 else explicit - 1
            break
        mapped: dict[str, set[str]] = {}
        for source, target in certificate.policy_mappings if certificate.policies else ():
            if mapping <= 0:
                level.pop(source, None)
            elif _ANY_POLICY in (source, target):
                return False
            elif source in level or _ANY_POLICY in level:
                mapped.setdefault(source, set()).add(target)
        level |= mapped
        step = 0 if self_issued else 1
        explicit = _lower(explicit - step, certificate.require_explicit_policy)
        mapping = _lower(mapping - step, certificate.inhibit_policy_mapping)
        any_policy = _lower(any_policy - step, certificate.inhibit_any_policy)
    return explicit > 0 or bool(level)


def _lower(count: int, limit: int | None) -> int:
    return count if limit is None else min(count, limit)
