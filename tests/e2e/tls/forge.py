"""Builds certificates byte by byte, including the forms that certificate libraries refuse to write."""

import functools
from base64 import encodebytes
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from ipaddress import ip_address, ip_network

from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec, ed448, ed25519, padding, rsa
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat, PublicFormat

CURVES = {"p224": ec.SECP224R1, "p256": ec.SECP256R1, "p384": ec.SECP384R1, "p521": ec.SECP521R1, "k256": ec.SECP256K1}
# Each value holds the hash class and the endings of three OIDs: the OID of an RSA signature with this hash, of an ECDSA
# signature with this hash, and of the hash itself.
HASHES = {
    "sha1": (hashes.SHA1, "5", "1", ""),
    "sha224": (hashes.SHA224, "14", "3.1", "4"),
    "sha256": (hashes.SHA256, "11", "3.2", "1"),
    "sha384": (hashes.SHA384, "12", "3.3", "2"),
    "sha512": (hashes.SHA512, "13", "3.4", "3"),
}
TRUE, FALSE, NULL = b"\x01\x01\xff", b"\x01\x01\x00", b"\x05\x00"


def tlv(tag: int, *parts: bytes) -> bytes:
    content = b"".join(parts)
    size = len(content).to_bytes(max(1, (len(content).bit_length() + 7) // 8))
    return bytes([tag]) + (size if len(content) < 0x80 else bytes([0x80 + len(size)]) + size) + content


def seq(*parts: bytes) -> bytes:
    return tlv(0x30, *parts)


def integer(value: int, tag: int = 0x02) -> bytes:
    return tlv(tag, value.to_bytes(value.bit_length() // 8 + 1, signed=True))


@functools.cache
def oid(text: str) -> bytes:
    first, second, *arcs = map(int, text.split("."))
    content = b""
    for arc in (40 * first + second, *arcs):
        groups = [arc >> shift & 0x7F for shift in range(0, max(1, arc.bit_length()), 7)]
        content += bytes([*(0x80 | each for each in reversed(groups[1:])), groups[0]])
    return tlv(0x06, content)


def name(common_name: str, string_tag: int = 0x0C) -> bytes:
    text = common_name.encode("utf-16-be" if string_tag == 0x1E else "utf-8")
    return seq(tlv(0x31, seq(oid("2.5.4.3"), tlv(string_tag, text))))


def general_name(text: str) -> bytes:
    """Encode a name as an X.509 GeneralName.

    The accepted forms are "DNS:a", "IP:127.0.0.1", "IP:127.0.0.0/8", "URI:…", "email:…" and "dir:common name".
    """
    kind, _, value = text.partition(":")
    if kind == "IP" and "/" in value:
        return tlv(0x87, ip_network(value).network_address.packed, ip_network(value).netmask.packed)
    if kind == "IP":
        return tlv(0x87, ip_address(value).packed)
    if kind == "dir":
        return tlv(0xA4, name(value))
    return tlv({"email": 0x81, "DNS": 0x82, "URI": 0x86}[kind], value.encode())


def extension(identifier: str, value: bytes, critical: bytes = b"") -> bytes:
    return seq(oid(identifier), critical, tlv(0x04, value))


def pem(der: bytes) -> bytes:
    return b"-----BEGIN CERTIFICATE-----\n" + encodebytes(der) + b"-----END CERTIFICATE-----\n"


@functools.cache
def key(kind: str, label: str):
    """Return a private key. Calls with the same arguments return the same key."""
    if kind.startswith("rsa"):
        return rsa.generate_private_key(65537, int(kind[3:]))
    if kind.startswith("ed"):
        return (ed448.Ed448PrivateKey if kind == "ed448" else ed25519.Ed25519PrivateKey).generate()
    return ec.generate_private_key(CURVES[kind]())


@dataclass
class Template:
    """The contents of a certificate that is not signed yet.

    `extensions` maps arbitrary labels to encoded X.509 extensions. An extension whose value is None is omitted.
    """

    subject: bytes
    key_label: str
    serial: int
    extensions: dict[str, bytes | None] = field(default_factory=dict)
    key_kind: str = "p256"
    version: int = 3
    days: tuple[int, int] = (-1, 30)
    time_form: tuple[int, str] = (0x17, "%y%m%d%H%M%SZ")
    digest: str = "sha256"
    pss_salt: int | None = None
    algorithm_parameters: bytes = b""  # parameters of the ECDSA signature algorithm, normally absent
    issuer: bytes | None = None  # overrides the issuer name, which is normally the signer's subject
    forged: bool = False  # if set, the certificate is signed with the wrong key

    @property
    def private(self):
        return key(self.key_kind, self.key_label)

    def key_pem(self) -> bytes:
        return self.private.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())

    def signed_by(self, signer: Template) -> bytes:
        algorithm, sign = self._signing(key(signer.key_kind, "forger") if self.forged else signer.private)
        tag, form = self.time_form
        times = [tlv(tag, (datetime.now(UTC) + timedelta(days)).strftime(form).encode()) for days in self.days]
        extensions = [each for each in self.extensions.values() if each is not None]
        signed = seq(
            tlv(0xA0, integer(self.version - 1)) if self.version > 1 else b"",
            integer(self.serial),
            algorithm,
            self.issuer or signer.subject,
            seq(*times),
            self.subject,
            self.private.public_key().public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo),
            tlv(0xA3, seq(*extensions)) if extensions and self.version == 3 else b"",
        )
        return seq(signed, algorithm, tlv(0x03, b"\0", sign(signed)))

    def _signing(self, private):
        kind, with_rsa, with_ecdsa, alone = HASHES[self.digest]
        if isinstance(private, ec.EllipticCurvePrivateKey):
            algorithm = seq(oid(f"1.2.840.10045.4.{with_ecdsa}"), self.algorithm_parameters)
            return algorithm, lambda data: private.sign(data, ec.ECDSA(kind()))
        if not isinstance(private, rsa.RSAPrivateKey):
            return seq(
                oid("1.3.101.113" if isinstance(private, ed448.Ed448PrivateKey) else "1.3.101.112")
            ), private.sign
        if self.pss_salt is None or not alone:
            algorithm = seq(oid(f"1.2.840.113549.1.1.{with_rsa}"), NULL)
            return algorithm, lambda data: private.sign(data, padding.PKCS1v15(), kind())
        digest = seq(oid(f"2.16.840.1.101.3.4.2.{alone}"), NULL)
        mask = seq(oid("1.2.840.113549.1.1.8"), digest)
        parameters = seq(tlv(0xA0, digest), tlv(0xA1, mask), tlv(0xA2, integer(self.pss_salt)))
        scheme = padding.PSS(padding.MGF1(kind()), self.pss_salt)
        return seq(oid("1.2.840.113549.1.1.10"), parameters), lambda data: private.sign(data, scheme, kind())
