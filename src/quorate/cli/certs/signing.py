"""Keys and certificates in memory: their names, their PEM form, and how they are signed.

As in the cfssl profiles of etcd's guide, server and peer certificates are valid for both server and client
authentication, and client certificates only for client authentication.
"""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import Final

from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
from cryptography.hazmat.primitives.asymmetric.types import CertificatePublicKeyTypes
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from quorate.cli.certs import CertsError
from quorate.tls.pem import PrivateKey, pem_blocks

SKEW: Final = timedelta(minutes=5)  # backdate certificates for slow clocks, as cfssl does
_CURVES: Final[dict[str, type[ec.EllipticCurve]]] = {"256": ec.SECP256R1, "384": ec.SECP384R1, "521": ec.SECP521R1}


@dataclass(frozen=True)
class Profile:
    """Everything about a certificate that a renewal keeps."""

    subject: x509.Name
    extensions: Sequence[tuple[x509.ExtensionType, bool]]
    """Each with whether it is critical. The key identifiers are not included."""

    key_type: str
    lifetime: timedelta
    """The time from signing to expiry, unless the CA expires earlier."""


def new_profile(subject: x509.Name, kind: str, key_type: str, lifetime: timedelta) -> Profile:
    """Return the profile of a new certificate without hosts. `kind` is "ca", "server", "peer" or "client"."""
    is_ca = kind == "ca"
    usage = x509.KeyUsage(
        digital_signature=True,
        content_commitment=False,
        key_encipherment=not is_ca,
        data_encipherment=False,
        key_agreement=False,
        key_cert_sign=is_ca,
        crl_sign=is_ca,
        encipher_only=False,
        decipher_only=False,
    )
    extensions: list[tuple[x509.ExtensionType, bool]] = [(x509.BasicConstraints(is_ca, None), True), (usage, True)]
    if not is_ca:
        serves = [] if kind == "client" else [ExtendedKeyUsageOID.SERVER_AUTH]
        extensions.append((x509.ExtendedKeyUsage([*serves, ExtendedKeyUsageOID.CLIENT_AUTH]), False))
    return Profile(subject, extensions, key_type, lifetime)


def profile_of(cert: x509.Certificate) -> Profile:
    """Return the profile that gives a certificate like this one, with a period of validity of the same length."""
    identifiers = x509.SubjectKeyIdentifier | x509.AuthorityKeyIdentifier
    extensions = [(each.value, each.critical) for each in cert.extensions if not isinstance(each.value, identifiers)]
    period = cert.not_valid_after_utc - cert.not_valid_before_utc
    return Profile(cert.subject, extensions, key_type_of(cert), period - SKEW if period > SKEW else period)


def sign(
    profile: Profile, public: CertificatePublicKeyTypes, ca: x509.Certificate | None, ca_key: PrivateKey
) -> x509.Certificate:
    """Return a certificate that does not outlive its CA. Without `ca` it is self-signed."""
    now = datetime.now(UTC)
    end = min(now + profile.lifetime, ca.not_valid_after_utc) if ca else now + profile.lifetime
    issuer = ca.subject if ca else profile.subject
    builder = x509.CertificateBuilder(issuer, profile.subject, public, x509.random_serial_number(), now - SKEW, end)
    builder = builder.add_extension(x509.SubjectKeyIdentifier.from_public_key(public), critical=False)
    if ca:  # tools compute the identifier in different ways, and OpenSSL requires the CA's own
        own = extension(ca, x509.SubjectKeyIdentifier) or x509.SubjectKeyIdentifier.from_public_key(ca.public_key())
        builder = builder.add_extension(x509.AuthorityKeyIdentifier(own.digest, None, None), critical=False)
    for value, critical in profile.extensions:
        builder = builder.add_extension(value, critical)
    return builder.sign(ca_key, None if isinstance(ca_key, ed25519.Ed25519PrivateKey) else hashes.SHA256())


def new_key(key_type: str) -> PrivateKey:
    """Generate a private key of a type such as `ecdsa:256`. Raises CertsError."""
    match key_type.split(":"):
        case ["ecdsa", size] if size in _CURVES:
            return ec.generate_private_key(_CURVES[size]())
        case ["rsa", size]:
            return rsa.generate_private_key(public_exponent=65537, key_size=int(size))
        case ["ed25519"]:
            return ed25519.Ed25519PrivateKey.generate()
    raise CertsError(f"cannot generate a key of the type {key_type}: choose another with --key-type")


def key_type_of(cert: x509.Certificate) -> str:
    match cert.public_key():
        case rsa.RSAPublicKey() as key:
            return f"rsa:{key.key_size}"
        case ec.EllipticCurvePublicKey() as key:
            return f"ecdsa:{key.key_size if type(key.curve) in _CURVES.values() else key.curve.name}"
        case ed25519.Ed25519PublicKey():
            return "ed25519"
    return cert.public_key_algorithm_oid.dotted_string


def extension[T: x509.ExtensionType](cert: x509.Certificate, kind: type[T]) -> T | None:
    return next((each.value for each in cert.extensions if isinstance(each.value, kind)), None)


def hosts_of(cert: x509.Certificate) -> list[str]:
    return [str(each.value) for each in extension(cert, x509.SubjectAlternativeName) or ()]


def common_name(subject: x509.Name) -> str:
    """Return the last common name, which etcd takes as the user."""
    found = subject.get_attributes_for_oid(NameOID.COMMON_NAME)
    return str(found[-1].value) if found else ""


def with_common_name(subject: x509.Name, name: str) -> x509.Name:
    if common_name(subject) == name:
        return subject
    others = [each for each in subject if each.oid != NameOID.COMMON_NAME]
    return x509.Name([*others, x509.NameAttribute(NameOID.COMMON_NAME, name)])


def is_ca(cert: x509.Certificate) -> bool:
    if constraints := extension(cert, x509.BasicConstraints):
        return constraints.ca
    return cert.version is x509.Version.v1 and cert.subject == cert.issuer


def is_issued_by(cert: x509.Certificate, ca: x509.Certificate) -> bool:
    try:
        cert.verify_directly_issued_by(ca)
    except InvalidSignature, TypeError, ValueError, UnsupportedAlgorithm:
        return False
    return True


def parse_certs(pem: bytes) -> list[x509.Certificate]:
    """Return the certificates that a member would find in a PEM text. Raises ValueError."""
    try:
        certs = [x509.load_der_x509_certificate(data) for kind, _, data in pem_blocks(pem) if kind == "CERTIFICATE"]
        for cert in certs:
            _ = cert.subject, cert.issuer, cert.extensions, cert.public_key()  # these are parsed on first use
    except (x509.InvalidVersion, x509.DuplicateExtension, x509.UnsupportedGeneralNameType, UnsupportedAlgorithm) as why:
        raise ValueError(why) from None
    return certs


def certs_pem(certs: Iterable[x509.Certificate]) -> bytes:
    return b"".join(cert.public_bytes(Encoding.PEM) for cert in certs)


def key_pem(key: PrivateKey, previous: bytes = b"") -> bytes:
    """Encode a key. It stays in PKCS 8 if the previous one was, because some clients read nothing else."""
    is_pkcs8 = b"BEGIN PRIVATE KEY" in previous or isinstance(key, ed25519.Ed25519PrivateKey)
    form = PrivateFormat.PKCS8 if is_pkcs8 else PrivateFormat.TraditionalOpenSSL
    return key.private_bytes(Encoding.PEM, form, NoEncryption())
