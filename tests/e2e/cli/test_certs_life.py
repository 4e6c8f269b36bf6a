"""`quorate certs`: listing, renewal, existing CAs, and the files of a CA rotation."""

import itertools
import json
import os
import shutil
import subprocess
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from quorate.tls.pem import KeyPair
from tests.support.certs import certs, contents, load, refusal
from tests.support.in_process import quorate

STEPS = ("start", "reissue", "finish")
DAY = timedelta(days=1)
SERVER, CLIENT = x509.ExtendedKeyUsageOID.SERVER_AUTH, x509.ExtendedKeyUsageOID.CLIENT_AUTH


@pytest.fixture(autouse=True)
def in_empty_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def key_of(path: Path) -> Path:
    return path.with_name(f"{path.stem}-key.pem") if path.suffix == ".pem" else path.with_suffix(".key")


def foreign(name: str, subject: str, ca=None, usages=(), days=(-1, 364)):
    """Write a certificate and its key as another tool would: a CA, or one that `ca` signs."""
    key, now = ec.generate_private_key(ec.SECP384R1()), datetime.now(UTC).replace(microsecond=0)
    own = x509.Name.from_rfc4514_string(subject)
    begin = ca[0].not_valid_before_utc if days[0] is None else now + days[0] * DAY
    builder = x509.CertificateBuilder(
        ca[0].subject if ca else own, own, key.public_key(), 7, begin, now + days[1] * DAY
    )
    builder = builder.add_extension(x509.BasicConstraints(ca is None, None), True)
    if ca is None:
        builder = builder.add_extension(x509.SubjectKeyIdentifier(b"not a hash of the key"), False)
    if usages:
        builder = builder.add_extension(x509.ExtendedKeyUsage(usages), False)
    if SERVER in usages:
        builder = builder.add_extension(x509.SubjectAlternativeName([x509.DNSName("node.example")]), False)
    cert, path, pem = builder.sign(ca[1] if ca else key, hashes.SHA256()), Path(name), serialization.Encoding.PEM
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(cert.public_bytes(pem))
    key_of(path).write_bytes(key.private_bytes(pem, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()))
    return cert, key


def flat(ca="ca.pem", server="server.pem", peer="peer.pem", client="client.pem", ca_days=(-500, 3000)):
    signer = foreign(ca, "CN=etcd-ca", days=ca_days)
    foreign(server, "CN=node,O=b,C=DE", signer, [SERVER])
    foreign(peer, "CN=node", signer, [SERVER, CLIENT])
    foreign(client, "CN=app,OU=x,O=system:masters", signer, [CLIENT])
    return signer


def kubeadm():
    signer = flat("pki/etcd/ca.crt", "pki/etcd/server.crt", "pki/etcd/peer.crt", "pki/etcd/healthcheck-client.crt")
    foreign("pki/apiserver-etcd-client.crt", "CN=kube-apiserver-etcd-client", signer, [CLIENT], (None, 30))
    foreign("pki/apiserver.crt", "CN=kube-apiserver", foreign("pki/ca.crt", "CN=kubernetes"), [SERVER])


def listed(*words: str) -> dict[str, dict]:
    return {each["path"]: each for each in json.loads(certs("list", "-w", "json", *words))["certificates"]}


def period(path: str | Path) -> timedelta:
    return load(path).not_valid_after_utc - load(path).not_valid_before_utc


def policy(path: Path) -> tuple:
    cert, identifiers = load(path), (x509.SubjectKeyIdentifier, x509.AuthorityKeyIdentifier)
    extensions = [each for each in cert.extensions if not isinstance(each.value, identifiers)]
    key = KeyPair(path.read_bytes(), key_of(path).read_bytes()).key
    return cert.subject.public_bytes(), extensions, key.key_size, period(path), key_of(path).read_bytes()[:25]


def changed_since(before: dict[Path, bytes]) -> set[str]:
    return {str(path) for path, content in contents().items() if before.get(path) != content}


def verify(ca: str, *paths: str) -> None:
    subprocess.run(["openssl", "verify", "-CAfile", ca, *paths], check=True, capture_output=True)


@pytest.mark.parametrize(
    "names",
    [
        ("ca.pem", "server.pem", "peer.pem", "client.pem"),
        ("ca.crt", "server.crt", "peer.crt", "healthcheck-client.crt"),
        ("ca-client.crt", "node-client.crt", "node-peer.crt", "k8sclient.cert"),
    ],
)
def test_flat_folder_is_listed_and_renewed_as_it_was_issued(names: tuple[str, ...]) -> None:
    flat(*names)
    Path("ca.csr").write_text("not a certificate")
    before, leaves = contents(), [Path(name) for name in names[1:]]
    assert [listed("--dir=.")[name]["kind"] for name in names] == ["ca", "server", "peer", "client"]
    assert f"{names[1]} server node {datetime.now(UTC) + 364 * DAY:%F} 363d node.example" in " ".join(
        certs("list", "--dir=.").split()
    )
    assert contents() == before
    policies = list(map(policy, leaves))
    for _ in range(2):
        assert "Warning" not in certs("renew", "--dir=.")
        assert list(map(policy, leaves)) == policies
    assert changed_since(before) == {str(path) for leaf in leaves for path in (leaf, key_of(leaf))}
    verify(*names)


def test_list_shows_each_ca_once_and_warns_about_broken_files() -> None:
    certs("m1", "m2")
    assert [path for path, each in listed().items() if each["kind"] == "ca"] == ["pki/ca/ca.pem", "pki/ca/peer-ca.pem"]
    shutil.copy("pki/m1/peer-key.pem", "pki/m1/server-key.pem")
    Path("pki/m2/peer.pem").write_text("")
    assert "pki/m1/server-key.pem: tls: private key does not match" in certs("list")
    assert "pki/m2/peer.pem is not a valid certificate" in certs("list")
    assert "pki/m2/peer.pem is not a valid certificate" in refusal("renew")
    certs("renew", "m1")
    assert "does not match" not in certs("list")


@pytest.mark.parametrize("command", ["list", "renew", "rotate-ca start"])
def test_command_in_the_wrong_directory_creates_nothing(command: str) -> None:
    assert "no certificates in pki" in refusal(*command.split())
    assert not Path("pki").exists()


@pytest.mark.parametrize("words", ["check", "status", "Status", "lsit", "check-expiration", "m1 list", "m1 help"])
def test_guessed_command_is_no_member(words: str) -> None:
    assert "is not taken as a member's name" in refusal(*words.split())


def test_member_can_have_any_name_with_an_equals_sign() -> None:
    assert "status, new" in certs("status=", "r", "test", "host1")
    assert "status, renewed" in certs("status")
    assert "rotate-ca" in certs("help")
    assert "unknown flag: --layout" in refusal("renew", "--layout=cfssl")


def test_renewal_changes_only_what_is_named_and_keeps_applications() -> None:
    certs("m1", "m2")
    certs("--client-only", "app")
    before = contents()
    certs("renew", "app/", "m2/peer")
    assert changed_since(before) == {
        f"pki/{name}{end}.pem" for name in ("app/client", "m2/peer") for end in ("", "-key")
    }
    certs("renew")
    assert contents().keys() == before.keys()
    assert "named 'm3'" in refusal("renew", "m1", "m3")


@pytest.mark.parametrize("words", ["renew", "m1"])
def test_renewal_keeps_key_type_lifetime_owner_and_mode(words: str) -> None:
    certs("--key-type=ecdsa:384", "--expiry=90d", "m1")
    cert, key = Path("pki/m1/server.pem"), Path("pki/m1/server-key.pem")
    owner = (1234, 2345) if os.getuid() == 0 else (os.getuid(), os.getgid())
    os.chown(key, *owner)
    key.chmod(0o640)
    before = policy(cert)
    certs(words)
    assert policy(cert) == before
    assert (key.stat().st_uid, key.stat().st_gid, key.stat().st_mode & 0o777) == (*owner, 0o640)
    certs(words, "--key-type=ecdsa:256", "--expiry=2d")
    assert (policy(cert)[2], period(cert).days) == (256, 2)


@pytest.mark.parametrize("words", ["renew", "m1", "m2"])
@pytest.mark.parametrize("lost", ["*", "peer-ca*", "ca-key.pem", "ca.pem"])
def test_lost_ca_is_never_replaced(words: str, lost: str) -> None:
    certs("m1")
    for path in Path("pki/ca").glob(lost):
        path.unlink()
    assert "pki/ca" in refusal(words)


def test_certificate_that_its_ca_shortened_gets_its_lifetime_back() -> None:
    assert "certificates are shortened" in certs("--ca-expiry=10d", "--expiry=90d", "m1")
    assert "certificates are shortened" in certs("renew")
    verify("pki/m1/ca.pem", "pki/m1/server.pem")
    certs("rotate-ca", "start", "--ca-expiry=900d")
    assert "--ca-expiry has no effect" in certs("rotate-ca", "start", "--ca-expiry=1d")
    assert "Warning" not in certs("rotate-ca", "reissue")
    assert period("pki/m1/server.pem").days == 90


def test_renewal_keeps_links_and_keys_that_are_shared_or_elsewhere() -> None:
    flat()
    Path("client-key.pem").unlink()
    shutil.copy("server.pem", "metrics.pem")
    Path(".data").mkdir()
    Path("peer.pem").symlink_to(Path("peer.pem").rename(".data/peer.pem"))
    before = contents()
    keys = [load(name).public_key() for name in ("client.pem", "server.pem")]
    assert "client.pem keeps its key" in certs("renew", "--dir=.")
    assert [load(name).public_key() for name in ("client.pem", "server.pem")] == keys
    assert {name for name in changed_since(before) if "key" in name} == {"peer-key.pem"}
    assert Path("peer.pem").is_symlink()


def test_failed_rename_restores_the_pairs(monkeypatch: pytest.MonkeyPatch) -> None:
    def replace(source, target, real=os.replace):
        if Path(target).name == "server.pem":
            raise OSError(16, "Device or resource busy")
        real(source, target)

    certs("m1")
    monkeypatch.setattr(os, "replace", replace)
    assert "cannot write pki/m1/server.pem: Device or resource busy" in refusal("renew")


@pytest.mark.parametrize(("ca", "client"), [("ca.pem", "client.pem"), ("ca.crt", "healthcheck-client.crt")])
def test_existing_ca_beside_the_folders_signs_a_new_member(ca: str, client: str) -> None:
    foreign(ca, "CN=theirs", days=(-1, 3000))
    assert "--ca-expiry has no effect" in certs("--dir=.", "--ca-expiry=1d", "m1")
    assert not Path("ca").exists()
    verify(ca, f"m1/{client}", f"m1/peer{Path(ca).suffix}")
    assert f"the CA {ca} in the current directory is not used" in certs("m1")


def test_only_etcds_certificates_change_on_a_kubeadm_node() -> None:
    kubeadm()
    before = contents()
    assert "default of 365d" in certs("renew")
    assert period("pki/apiserver-etcd-client.crt").days == 365
    assert "apiserver-etcd-client.crt is not renewed" in certs("renew", "--dir=pki/etcd")
    assert "API server would lose access" in refusal("rotate-ca", "start", "--dir=pki/etcd")
    for step in STEPS:
        certs("rotate-ca", step)
    assert all("etcd" in name for name in changed_since(before))
    verify("pki/etcd/ca.crt", "pki/apiserver-etcd-client.crt", "pki/etcd/peer.crt")


def test_nodes_that_share_the_record_get_the_same_ca() -> None:
    kubeadm()
    shutil.copytree("pki", "other")
    certs("rotate-ca", "start")
    shutil.copy("pki/etcd/ca.crt.rotation", "other/etcd")
    for step, home in itertools.product(STEPS, ("pki", "other")):
        certs("rotate-ca", step, f"--dir={home}")
    verify("pki/etcd/ca.crt", "other/etcd/peer.crt")


def test_expired_ca_is_refused_for_renewal_and_can_be_rotated() -> None:
    flat(ca_days=(-1000, -1))
    assert listed("--dir=.")["ca.pem"]["expired"]
    assert "rotate-ca" in refusal("renew", "--dir=.")
    for step in STEPS:
        certs("rotate-ca", step, "--dir=.")
    verify("ca.pem", "server.pem", "peer.pem", "client.pem")


def test_rotation_refuses_a_wrong_order_and_repeats_without_change() -> None:
    certs("m1")
    for step, wrong in zip(STEPS, (("reissue", "finish"), ("finish",), ("start",)), strict=True):
        for each in wrong:
            assert "First run" in refusal("rotate-ca", each)
        certs("rotate-ca", step)
        before = contents()
        assert "already done" in certs("rotate-ca", step)
        assert contents() == before
        certs(f"after-{step}")
        assert Path(f"pki/after-{step}/ca.pem").read_text().count("BEGIN") == (1 if step == "finish" else 2)
    verify("pki/m1/peer-ca.pem", *[f"pki/after-{step}/peer.pem" for step in STEPS])


def test_rotation_refuses_to_change_a_backup_of_the_ca() -> None:
    certs("m1")
    shutil.copytree("pki/ca", "pki/backup")
    assert "pki/backup/ca.pem has a copy of a CA's key" in refusal("rotate-ca", "start")


class Killed(BaseException):
    pass


@pytest.mark.tier("ci")
@pytest.mark.parametrize("interrupted", STEPS)
def test_rotation_that_is_interrupted_at_any_rename_completes(
    interrupted: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    def replace(source, target, real=os.replace):
        if next(renames) == limit:
            raise Killed
        real(source, target)

    for limit in itertools.count():  # noqa: B007
        shutil.rmtree("pki", ignore_errors=True)
        certs("m1")
        old_keys = [path.read_bytes() for path in Path("pki/ca").glob("*-key.pem")]
        renames, was_killed = itertools.count(), False
        for step in STEPS:
            if step == interrupted:
                with monkeypatch.context() as patched:
                    patched.setattr(os, "replace", replace)
                    try:
                        quorate("certs", "rotate-ca", step)
                    except Killed:
                        was_killed = True
                if was_killed and step != "finish":
                    refusal("rotate-ca", STEPS[STEPS.index(step) + 1])
            certs("rotate-ca", step)
        assert all(key in b"".join(contents().values()) for key in old_keys)
        assert "Warning" not in certs("list")
        assert len(listed()) == 5
        for leaf, ca in (("server", "ca"), ("client", "ca"), ("peer", "peer-ca")):
            load(f"pki/m1/{leaf}.pem").verify_directly_issued_by(load(f"pki/m1/{ca}.pem"))
        if not was_killed:
            break
    assert limit >= 4


@pytest.mark.parametrize("command", [("renew",), ("rotate-ca", "start")])
def test_certificates_of_kubernetes_are_left_alone_if_those_of_etcd_are_elsewhere(command) -> None:
    Path("pki").mkdir()
    foreign("pki/apiserver.crt", "CN=kube-apiserver", foreign("pki/ca.crt", "CN=kubernetes"), [SERVER])
    assert "no certificates in pki" in refusal(*command)


@pytest.mark.parametrize(("copied", "error"), [("pki/m1", "is a copy of"), ("pki/ca", "a CA's key")])
def test_renewal_of_everything_refuses_to_overwrite_a_backup(copied: str, error: str) -> None:
    certs("m1")
    shutil.copytree(copied, f"{copied}.bak")
    assert "renewed" in certs("renew", "m1")
    assert error in refusal("renew")
    assert error in refusal("rotate-ca", "start")


def test_cas_are_kept_beside_files_of_kubernetes() -> None:
    certs("m1")
    Path("pki/sa.pub").touch()
    assert "CA, kept" in certs("m2")


def test_naming_a_member_always_creates_new_keys() -> None:
    certs("m1")
    shutil.copy("pki/m1/client.pem", "pki/ca/revoked.pem")
    Path("pki/m1/server-key.pem").unlink()
    assert "Warning" not in certs("m1")
    assert load("pki/m1/client.pem").public_key() != load("pki/ca/revoked.pem").public_key()
    KeyPair(Path("pki/m1/server.pem").read_bytes(), Path("pki/m1/server-key.pem").read_bytes())


def test_printed_steps_of_a_rotation_name_the_directory() -> None:
    certs("--dir=my pki", "m1")
    assert "rotate-ca start --dir='my pki'" in refusal("rotate-ca", "reissue", "--dir=my pki")
    assert certs("rotate-ca", "start", "--dir=my pki").endswith("rotate-ca reissue --dir='my pki'\n")


def test_revoked_certificate_is_not_renewed() -> None:
    certs("m1")
    certs("--client-only", "app")
    Path("pki/ca/crl.cnf").write_text("[ca]\ndefault_ca=crl\n[crl]\ndatabase=pki/ca/index.txt\ndefault_md=sha256\n")
    Path("pki/ca/index.txt").touch()
    revoke = (
        "openssl ca -config pki/ca/crl.cnf -cert pki/ca/ca.pem -keyfile pki/ca/ca-key.pem -revoke pki/app/client.pem"
    )
    subprocess.run(revoke.split(), check=True, capture_output=True)
    assert "pki/app/client.pem is revoked" in refusal("renew")
    certs("rotate-ca", "start")
    assert "pki/app/client.pem is revoked" in refusal("rotate-ca", "reissue")
