"""Signing keys and a fake clock for the tests of authentication tokens."""

from pathlib import Path

from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat, PublicFormat

from tests.support.fakes.loop import WorkLoop

SECOND = 1_000_000_000


class Loop(WorkLoop):
    """A fake event loop with a manually advanced clock, and a counter in place of random numbers."""

    def __init__(self) -> None:
        super().__init__()
        self.epoch_ns, self.now_ns = 0, 1_700_000_000 * SECOND
        self.drawn = 40

    def random_bits(self, bits: int) -> int:
        self.drawn += 1
        return self.drawn % (1 << bits)


def private_pem(key: rsa.RSAPrivateKey | ec.EllipticCurvePrivateKey | ed25519.Ed25519PrivateKey) -> bytes:
    return key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())


def public_pem(key: rsa.RSAPrivateKey | ec.EllipticCurvePrivateKey | ed25519.Ed25519PrivateKey) -> bytes:
    return key.public_key().public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo)


RSA = rsa.generate_private_key(65537, 2048)
KEYS = {
    "RS": RSA, "PS": RSA, "Ed": ed25519.Ed25519PrivateKey.generate(),
    "ES256": ec.generate_private_key(ec.SECP256R1()), "ES384": ec.generate_private_key(ec.SECP384R1()),
    "ES512": ec.generate_private_key(ec.SECP521R1()),
}  # fmt: skip


def keys_of(method: str) -> tuple[bytes, bytes]:
    if method.startswith("HS"):
        return b"secret\n", b""
    key = KEYS.get(method) or KEYS[method[:2]]
    return private_pem(key), public_pem(key)  # type: ignore[arg-type]


def option(folder: Path, method: str) -> str:
    private, public = keys_of(method)
    (folder / "key").write_bytes(private)
    (folder / "pub").write_bytes(public or b"-")
    public_option = f",pub-key={folder}/pub" if public else ""
    return f"--auth-token=jwt,sign-method={method},priv-key={folder}/key{public_option},ttl=1h"
