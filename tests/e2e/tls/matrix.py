"""Generates valid and invalid certificate chains as test cases.

Each case starts from a valid chain of root, intermediate and leaf, and applies one variation or a random pair of them.
"""

import random
from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace

from tests.e2e.tls.forge import FALSE, NULL, TRUE, Template, extension, general_name, integer, name, oid, seq, tlv

USAGES = {
    "server": "1.3.6.1.5.5.7.3.1",
    "client": "1.3.6.1.5.5.7.3.2",
    "any": "2.5.29.37.0",
    "mail": "1.3.6.1.5.5.7.3.4",
}
POLICY, OTHER_POLICY, ANY_POLICY = "1.2.3.1", "1.2.3.2", "2.5.29.32.0"
HOST = "m1.etcd.test"
RANDOM_PAIRS = 120


def basic(*content: bytes) -> bytes:
    return extension("2.5.29.19", seq(*content), TRUE)


def key_usage(bits: int) -> bytes:
    return extension("2.5.29.15", tlv(0x03, bytes([0, bits])), TRUE)


def usages(*names: str) -> bytes:
    return extension("2.5.29.37", seq(*(oid(USAGES[each]) for each in names)))


def san(*names: str, critical: bytes = b"") -> bytes:
    return extension("2.5.29.17", seq(*map(general_name, names)), critical)


def constraints(permitted: str = "", excluded: str = "", critical: bytes = TRUE) -> bytes:
    parts = [
        tlv(tag, *(seq(general_name(each)) for each in names.split()))
        for tag, names in ((0xA0, permitted), (0xA1, excluded))
        if names
    ]
    return extension("2.5.29.30", seq(*parts), critical)


def policies(*identifiers: str) -> bytes:
    return extension("2.5.29.32", seq(*(seq(oid(each)) for each in identifiers)))


def mapping(source: str, target: str) -> bytes:
    return extension("2.5.29.33", seq(seq(oid(source), oid(target))))


class Pki:
    """The certificates of one test case.

    Each case uses different subject names, so that a single CA file can hold the root certificates of all cases.
    """

    def __init__(self, number: int, role: str) -> None:
        self.number, self.role = number, role
        self.other_role = "client" if role == "server" else "server"
        authority = {"basic": basic(TRUE), "key_usage": key_usage(0x06)}
        leaf = {"basic": basic(), "key_usage": key_usage(0xA0), "usages": usages(role), "san": san(f"DNS:{HOST}")}
        self.root = Template(name(f"root {number}"), "root", 10 * number + 1, dict(authority))
        self.middle = Template(name(f"middle {number}"), "middle", 10 * number + 2, dict(authority))
        self.leaf = Template(name(f"leaf {number}"), "leaf", 10 * number + 3, leaf)
        self.host = HOST
        self.revoked: list[int] = []
        self.trusted = "root"
        self.sent = "leaf middle"
        # If true, the root CA signs the leaf certificate directly, instead of the intermediate CA.
        self.direct = False

    def sign(self) -> dict[str, bytes]:
        """Sign the certificates listed in `self.trusted` and `self.sent`. Return a dict from label to certificate."""
        root, middle = self.root, self.middle
        no_identifier = {**root.extensions, "ski": None}
        foreign = replace(root, subject=name(f"foreign {self.number}"), key_label="foreign", serial=root.serial + 3)
        twin = replace(root, key_label="twin", extensions=no_identifier)
        subjects_and_signers = {
            "root": (root, root),
            "middle": (middle, root),
            "leaf": (self.leaf, root if self.direct else middle),
            "self-signed": (self.leaf, self.leaf),
            "root-namesake": (twin, twin),
            "middle-namesake": (replace(middle, key_label="twin"), root),
            "root-expired": (replace(root, days=(-9, -1)), root),
            "middle-expired": (replace(middle, days=(-9, -1)), root),
            "foreign": (foreign, foreign),
            "root-by-foreign": (root, foreign),
            "root-by-middle": (root, middle),
            "middle-by-foreign": (middle, foreign),
        }
        used = {*self.sent.split(), *self.trusted.split()}
        return {label: Template.signed_by(*subjects_and_signers[label]) for label in used}


Change = Callable[[Pki], object]


def on(position: str, **fields: object) -> Change:
    """Return a function that modifies a test case by setting certificate fields or extensions.

    `position` selects the certificate: "root", "middle" or "leaf". With "pki", the fields are set on the `Pki` itself.
    """

    def change(pki: Pki) -> None:
        target = pki if position == "pki" else getattr(pki, position)
        for label, value in fields.items():
            value = value(pki) if callable(value) else value
            if hasattr(target, label):
                setattr(target, label, value)
            else:
                target.extensions[label] = value

    return change


def layout(sent: str, trusted: str = "root", direct: bool = False) -> Change:
    return on("pki", sent=sent, trusted=trusted, direct=direct)


Variation = tuple[str, bool, list[Change]]


def _of_any_certificate(at: str) -> Iterator[Variation]:
    # A bad signature is acceptable only on the root certificate, because verifiers do not check the root's signature.
    root = at == "root"
    signer = {"leaf": "middle"}.get(at, "root")
    for label, good, fields in [
        ("expired", False, {"days": (-9, -1)}),
        ("not yet valid", False, {"days": (1, 9)}),
        ("valid beyond 2049", True, {"days": (-1, 20000), "time_form": (0x18, "%Y%m%d%H%M%SZ")}),
        ("unknown extension", True, {"unknown": extension("1.2.3.4", NULL)}),
        ("unknown critical extension", False, {"unknown": extension("1.2.3.4", NULL, TRUE)}),
        ("critical FALSE spelled out", True, {"unknown": extension("1.2.3.4", NULL, FALSE)}),
        ("nsCertType", True, {"ns": extension("2.16.840.1.113730.1.1", tlv(0x03, b"\x04\x10"))}),
        ("no key usage", True, {"key_usage": None}),
        ("key usage for encryption", at == "leaf", {"key_usage": key_usage(0x30)}),
        ("no basic constraints", at == "leaf", {"basic": None}),
        ("CA FALSE spelled out", at == "leaf", {"basic": basic(FALSE)}),
        ("no extended key usage", True, {"usages": None}),
        ("any extended key usage", True, {"usages": usages("any")}),
        ("both extended key usages", True, {"usages": usages("server", "client")}),
        ("usage of the other role", False, {"usages": lambda pki: usages(pki.other_role)}),
        ("usage for mail", False, {"usages": usages("mail")}),
        ("forged", root, {"forged": True}),
        ("wrong issuer", root, {"issuer": name("nobody")}),
        ("SHA-1", root, {"digest": "sha1"}),
        ("SHA-224", root, {"digest": "sha224"}),
        ("SHA-384", True, {"digest": "sha384"}),
        ("SHA-512", True, {"digest": "sha512"}),
        ("NULL parameters with ECDSA", True, {"algorithm_parameters": NULL}),
        ("serial 0", True, {"serial": 0}),
        ("serial of 30 bytes", True, {"serial": 2**236}),
        ("BMPString subject", True, {"subject": lambda pki: name(f"{at} {pki.number} é", 0x1E)}),
        ("subject of 80 characters", True, {"subject": lambda pki: name(f"{at} {pki.number}".ljust(80, "x"))}),
        ("Ed448", False, {"key_kind": "ed448"}),
        *[(kind, True, {"key_kind": kind}) for kind in ("rsa1024", "rsa2048", "p384", "p521", "ed25519")],
    ]:
        yield f"{at}: {label}", good, [on(at, **fields)]
    rsa = on(signer, key_kind="rsa2048")
    yield f"{at}: RSA-PSS", True, [rsa, on(at, pss_salt=32)]
    yield f"{at}: RSA-PSS with a short salt", root, [rsa, on(at, pss_salt=24)]
    yield f"{at}: SHA-1 with RSA", root, [rsa, on(at, digest="sha1")]
    yield f"{at}: forged with RSA", root, [rsa, on(at, forged=True)]
    yield f"{at}: forged with Ed25519", root, [on(signer, key_kind="ed25519"), on(at, forged=True)]
    # Do not generate malformed root certificates, because upstream etcd does not start with one in its CA file.
    if not root:
        for label, fields in [
            ("negative serial", {"serial": -5}),
            ("duplicate extension", {"one": extension("1.2.3.4", NULL), "two": extension("1.2.3.4", NULL)}),
            ("critical key identifier", {"ski": extension("2.5.29.14", tlv(0x04, b"id"), TRUE)}),
            ("malformed names", {"san": extension("2.5.29.17", seq(tlv(0x87, b"abc")))}),
            ("underscore in a PrintableString", {"subject": lambda pki: name(f"{at}_{pki.number}", 0x13)}),
        ]:
            yield f"{at}: {label}", False, [on(at, **fields)]


def _of_constraints(at: str) -> Iterator[Variation]:
    for names, permitted, excluded, good in [
        ("", "DNS:etcd.test", "", True),
        ("", "DNS:.ETCD.test", "", True),
        ("", f"DNS:{HOST} DNS:other.test", "", True),
        ("", f"DNS:.{HOST}", "", False),
        ("", "DNS:tcd.test", "", False),
        ("", "DNS:other.test", "", False),
        ("", "IP:10.0.0.0/8", "", True),
        ("", "", "DNS:etcd.test", False),
        ("", "", "DNS:", False),
        ("", "DNS:test", f"DNS:{HOST}", False),
        ("", "", "DNS:other.test", True),
        ("", "dir:someone", "", False),
        ("DNS:other.test", "DNS:etcd.test", "", False),
        ("DNS:*.etcd.test", "DNS:etcd.test", "", True),
        ("DNS:*.etcd.test", "", "DNS:m2.etcd.test", False),
        ("DNS:a..etcd.test", "DNS:etcd.test", "", False),
        ("IP:10.1.2.3", "IP:10.0.0.0/8", "", True),
        ("IP:11.1.2.3", "IP:10.0.0.0/8", "", False),
        ("IP:::1", "IP:0.0.0.0/0", "", False),
        ("IP:10.1.2.3", "", "IP:10.1.0.0/16", False),
        ("IP:fd00::1", "", "IP:fd00::/8", False),
        ("URI:spiffe://etcd.test:1/a", "URI:etcd.test", "", True),
        ("URI:spiffe://other.test/a", "URI:etcd.test", "", False),
        ("URI:urn:etcd", "DNS:etcd.test", "", False),
        ("email:a@etcd.test", "email:etcd.test", "", True),
        ("email:a@etcd.test", "email:b@etcd.test", "", False),
        ("email:a@etcd.test", "", "email:a@ETCD.test", False),
    ]:
        changes = [on(at, names=constraints(permitted, excluded)), on("leaf", san=san(f"DNS:{HOST}", *names.split()))]
        yield f"{at}: permits [{permitted}], excludes [{excluded}], leaf has [{names}]", good, changes
    yield f"{at}: non-critical directory constraint", True, [on(at, names=constraints("dir:someone", critical=b""))]


def _of_policies() -> Iterator[Variation]:
    explicit = extension("2.5.29.36", seq(integer(0, 0x80)), TRUE)
    no_any = extension("2.5.29.54", integer(0), TRUE)
    for label, good, middle, leaf in [
        ("the same", True, {"policies": policies(POLICY)}, POLICY),
        ("another", False, {"policies": policies(POLICY)}, OTHER_POLICY),
        ("none in the leaf", False, {"policies": policies(POLICY)}, None),
        ("none in the CA", False, {}, POLICY),
        ("any in the CA", True, {"policies": policies(ANY_POLICY)}, POLICY),
        ("any in the leaf", True, {"policies": policies(POLICY)}, ANY_POLICY),
        ("any is inhibited", False, {"policies": policies(POLICY), "inhibit": no_any}, ANY_POLICY),
        ("mapped", True, {"policies": policies(POLICY), "map": mapping(POLICY, OTHER_POLICY)}, OTHER_POLICY),
        ("mapped away", False, {"policies": policies(POLICY), "map": mapping(POLICY, OTHER_POLICY)}, POLICY),
        ("mapped to any", False, {"policies": policies(POLICY), "map": mapping(POLICY, ANY_POLICY)}, POLICY),
    ]:
        changes = [on("middle", explicit=explicit, **middle), on("leaf", policies=leaf and policies(leaf))]
        yield f"explicit policy: {label}", good, changes
    yield (
        "policies differ",
        True,
        [on("middle", policies=policies(POLICY)), on("leaf", policies=policies(OTHER_POLICY))],
    )


def _of_paths() -> Iterator[Variation]:
    for sent, trusted, good in [
        ("leaf middle", "root", True),
        ("leaf middle root", "root", True),
        ("leaf root foreign middle middle", "root", True),
        ("leaf", "root", False),
        ("leaf", "root middle", True),
        ("leaf", "middle", True),
        ("leaf", "leaf", True),
        ("self-signed", "self-signed", True),
        ("self-signed", "root", False),
        ("leaf middle root", "foreign", False),
        ("leaf middle root", "root-namesake", False),
        ("leaf middle", "root-namesake root", True),
        ("leaf middle", "root root-namesake", True),
        ("leaf middle", "root-expired root", True),
        ("leaf middle root", "root-expired", False),
        ("leaf middle-namesake middle", "root", True),
        ("leaf middle-namesake", "root", False),
        ("leaf middle-expired middle", "root", True),
        ("leaf middle-by-foreign middle", "root", True),
        ("leaf middle-by-foreign foreign", "root", False),
        ("leaf middle root-by-foreign", "foreign", True),
        ("leaf middle root-by-middle", "foreign", False),
    ]:
        yield f"sends [{sent}], trusts [{trusted}]", good, [layout(sent, trusted)]
    direct = layout("leaf", direct=True)
    old_serial = seq(tlv(0x80, b"old"), tlv(0xA1, general_name("dir:old")), integer(99, 0x82))
    identifier = extension("2.5.29.14", tlv(0x04, b"new"))
    yield "signed by the root", True, [direct]
    yield "the leaf has its CA's subject", True, [direct, on("leaf", subject=lambda pki: pki.root.subject)]
    yield "the leaf has its intermediate's subject", True, [on("leaf", subject=lambda pki: pki.middle.subject)]
    yield "renewed CA", True, [direct, on("root", ski=identifier), on("leaf", aki=extension("2.5.29.35", old_serial))]
    yield "issuer in another encoding", False, [on("leaf", issuer=lambda pki: name(f"middle {pki.number}", 0x13))]
    # Validity times without seconds are tested only on the root certificate, which is read from the CA file. Unlike
    # upstream etcd, OpenSSL cannot decode such times in a certificate that is sent during the handshake.
    yield "root: times without seconds", True, [on("root", time_form=(0x17, "%y%m%d%H%MZ"))]
    yield "root: version 1", True, [on("root", version=1)]
    yield "middle: version 1", False, [on("middle", version=1)]
    yield "root: path length 0", False, [on("root", basic=basic(TRUE, integer(0)))]
    yield "root: path length 0, signs the leaf", True, [direct, on("root", basic=basic(TRUE, integer(0)))]
    yield "root: path length 1", True, [on("root", basic=basic(TRUE, integer(1)))]
    yield "middle: path length 0", True, [on("middle", basic=basic(TRUE, integer(0)))]
    yield "middle: malformed basic constraints", False, [on("middle", basic=extension("2.5.29.19", NULL))]
    yield "middle: excludes a single dot", False, [on("middle", names=constraints(excluded="DNS:."))]
    yield "middle: P-224", True, [on("middle", key_kind="p224")]
    yield "middle: secp256k1", False, [on("middle", key_kind="k256")]
    yield (
        "middle: name outside the constraints",
        False,
        [on("root", names=constraints("DNS:etcd.test")), on("middle", san=san("DNS:ca.test"))],
    )
    yield "leaf: is a CA", True, [on("leaf", basic=basic(TRUE))]
    yield "leaf: critical names", True, [on("leaf", subject=seq(), san=san(f"DNS:{HOST}", critical=TRUE))]
    yield "leaf: critical names of no known kind", False, [on("leaf", san=san("dir:someone", critical=TRUE))]


def _of_clients() -> Iterator[Variation]:
    yield "leaf: version 1", True, [on("leaf", version=1)]
    yield "leaf: no names", True, [on("leaf", san=None)]
    # A revoked root is still accepted, because only the certificates that the client sends are checked against the CRL.
    for at in ("leaf", "middle", "root"):
        yield f"{at}: revoked", at == "root", [lambda pki, at=at: pki.revoked.append(getattr(pki, at).serial)]


def _of_servers() -> Iterator[Variation]:
    for host, names, good in [
        ("etcd-0.etcd", "DNS:*.etcd", True),
        ("etcd_0.etcd.test", "DNS:*.etcd.test", True),
        ("etcd-.etcd.test", "DNS:*.etcd.test", True),
        ("m1.etcd.test.", "DNS:m1.etcd.test", True),
        ("m1.etcd.test.", "DNS:m1.etcd.test.", True),
        ("m1.etcd.test", "DNS:m1.etcd.test.", False),
        ("M1.etcd.test", "DNS:m1.ETCD.test", True),
        ("m1.etcd.test", "DNS:m2.etcd.test DNS:m1.etcd.test", True),
        ("m1.etcd.test", "DNS:m2.etcd.test", False),
        ("m1.etcd.test", "DNS:m*.etcd.test", False),
        ("m1.etcd.test", "DNS:m1.*.test", False),
        ("m1.etcd.test", "DNS:*.*.test", False),
        ("m1.etcd.test", "DNS:*.test", False),
        ("m1.etcd.test", "DNS:.etcd.test", False),
        ("m1.etcd.test", "DNS:m1.etcd.test\0.other.test", False),
        ("m1.etcd.test", "URI:https://m1.etcd.test", False),
        ("etcd.test", "DNS:*.etcd.test", False),
        ("etcd", "DNS:*", False),
        ("127.0.0.1", "IP:127.0.0.1", True),
        ("127.0.0.1", "IP:127.0.0.2", False),
        ("127.0.0.1", "DNS:127.0.0.1", False),
        ("127.0.0.1", "DNS:*.0.0.1", False),
    ]:
        yield f"host {host}, names {names!r}", good, [on("pki", host=host), on("leaf", san=san(*names.split()))]
    yield "host in the common name only", False, [on("leaf", subject=name(HOST), san=None)]


@dataclass
class Case:
    label: str
    # Whether the chain should be accepted. None for randomly combined cases, where upstream etcd's result decides.
    good: bool | None
    pki: Pki
    sent: list[bytes]
    trusted: list[bytes]


def cases(role: str) -> list[Case]:
    """Return the test cases for client certificates or for server certificates, depending on `role`."""
    single = [each for at in ("leaf", "middle", "root") for each in _of_any_certificate(at)]
    single += [*_of_constraints("middle"), *_of_constraints("root"), *_of_policies(), *_of_paths()]
    single += _of_clients() if role == "client" else _of_servers()
    # Choose the variations to combine into random pairs. Malformed certificates are left out, because the pair's other
    # variation could move them into the CA file, and upstream etcd would then not start.
    sound = [each for each in single if each[1] and "without seconds" not in each[0]]
    faulty = [each for each in single if not each[1] and (each[0].startswith("root") or " [" in each[0])]
    rng = random.Random(role)
    pairs = [(rng.choice(sound), rng.choice(faulty if number % 4 else sound)) for number in range(RANDOM_PAIRS)]
    made = []
    for label, good, changes in [*single, *[(f"{a[0]} + {b[0]}", None, a[2] + b[2]) for a, b in pairs]]:
        pki = Pki(len(made) + 1, role)
        for change in changes:
            change(pki)
        signed = pki.sign()
        sent, trusted = ([signed[each] for each in names.split()] for names in (pki.sent, pki.trusted))
        made.append(Case(label, good, pki, sent, trusted))
    return made
