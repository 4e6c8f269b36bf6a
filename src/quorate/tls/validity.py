"""The validity periods of certificate chains and CAs. The X.509 parser is imported only when it is needed."""

from collections.abc import Sequence
from dataclasses import dataclass, field
from datetime import datetime
from typing import TYPE_CHECKING

from quorate.tls import TlsError

if TYPE_CHECKING:
    from quorate.tls.certificate import Certificate

type Chain = tuple[Certificate, ...]


@dataclass(frozen=True)
class Validity:
    """The validity period of a certificate, limited by the intermediate CAs in its chain."""

    begin: datetime
    end: datetime
    authority: str = ""  # the intermediate CA that expires first; empty if the leaf certificate does
    chain: Chain = field(default=(), compare=False, repr=False)

    @classmethod
    def of(cls, *chain: Certificate) -> Validity:
        """Return the validity of a leaf certificate and its chain. Root certificates in the chain are ignored."""
        first = min([chain[0], *_without_roots(chain[1:])], key=lambda each: each.not_after)
        name = "" if first is chain[0] else first.subject_text()
        return cls(first.not_before, first.not_after, name, chain)

    @classmethod
    def of_der(cls, chain: Sequence[bytes]) -> Validity | None:
        """Return the validity of the chain that a server sent; None if it is empty or malformed."""
        if not chain:
            return None
        from quorate.tls.certificate import Certificate

        try:
            return cls.of(*map(Certificate, chain))
        except TlsError:
            return None

    @classmethod
    def of_file(cls, path: str) -> Validity | None:
        """Return the validity of the chain in a file; None if it cannot be read."""
        chain = _certificates_in(path)
        return cls.of(*chain) if chain else None

    def is_for_clients(self) -> bool:
        """Return whether the certificate and its CAs allow client authentication."""
        from quorate.tls.certificate import CLIENT_AUTH

        return all(each.allows(CLIENT_AUTH) for each in self.chain)


def _certificates_in(path: str) -> list[Certificate]:
    from quorate.tls.pem import certificates_in, read_file

    try:
        return certificates_in(read_file(path))
    except OSError, TlsError:
        return []


def _without_roots(chain: Sequence[Certificate]) -> list[Certificate]:
    return [each for each in chain if each.issuer != each.subject]


def authorities(path: str, shown: Sequence[Validity | None]) -> dict[str, Validity]:
    """Return the CAs in a file that signed one of the `shown` chains, by name.

    Other CAs in the file are ignored, because they may be retired or not in use yet. If no CA matches, for example
    because an intermediate CA was not sent, and the file has only one CA, that one is returned.
    """
    from quorate.tls.signature import signature_problem

    known = _certificates_in(path)
    chains = [each.chain for each in shown if each is not None and each.chain]
    signed = [one for chain in chains for one in (chain[0], *_without_roots(chain[1:]))]
    leaves = [chain[0] for chain in chains]
    known = sorted([each for each in known if each not in leaves], key=lambda each: each.not_after)
    needed = []
    for below in signed:
        needed += [each for each in known if each.subject == below.issuer and not signature_problem(below, each)][-1:]
    needed = needed or (known if len(known) == 1 else [])
    return {each.subject_text(): Validity.of(each) for each in sorted(needed, key=known.index, reverse=True)}
