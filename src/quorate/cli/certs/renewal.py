"""`quorate certs renew`, and the files of a certificate that any command issues or renews."""

import re
from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Final

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric.types import CertificatePublicKeyTypes

from quorate.cli.certs import CertsError
from quorate.cli.certs.files import File, locked, write
from quorate.cli.certs.inventory import API_SERVER_CLIENT, Authority, CertFile, Inventory, usual_key_path
from quorate.cli.certs.options import Options, lifetime, options_of
from quorate.cli.certs.output import Row, expiry_date, rows_report
from quorate.cli.certs.signing import (
    SKEW,
    Profile,
    certs_pem,
    common_name,
    extension,
    is_issued_by,
    key_pem,
    new_key,
    profile_of,
    sign,
)
from quorate.cli.framework.program import Context

# If the CA's end shortens a certificate, this line precedes it in its file, so that later renewals do not drift.
_REQUESTED: Final = "Requested lifetime: "
_EMBEDDED_KEY: Final = re.compile(
    rb"^-----BEGIN ([A-Z ]*PRIVATE KEY)-----.*?^-----END \1-----", re.MULTILINE | re.DOTALL
)
_KUBEADM_LIFETIME: Final = timedelta(days=365)
_ADVICE: Final = """\
If members or clients use copies of these files, replace the copies. Running
members use the new files for new connections. Restart clients that do not.
"""


@dataclass
class Plan:
    """The files of signed certificates that are not written yet."""

    found: Inventory
    wanted: Options
    files: list[File] = field(default_factory=list)
    warnings: list[str] = field(default_factory=list)

    def profile(self, leaf: CertFile) -> Profile:
        """Return how a certificate was issued, changed by --key-type and --expiry."""
        kept = profile_of(leaf.cert)
        life = self.wanted.expiry or self._lifetime(leaf, kept.lifetime)
        return replace(kept, key_type=self.wanted.key_type or kept.key_type, lifetime=life)

    def _lifetime(self, leaf: CertFile, apparent: timedelta) -> timedelta:
        if note := re.match(_REQUESTED.encode() + rb"(\d+s)", leaf.content):
            return lifetime(note[1].decode(), f"lifetime in {leaf.path}")
        # Some releases of kubeadm date a certificate back to the start of its CA, so each renewal lengthens its period.
        issuer = self.found.issuer(leaf)
        if (
            issuer
            and issuer[1].not_valid_before_utc == leaf.cert.not_valid_before_utc
            and common_name(leaf.cert.issuer).startswith("etcd-ca")
            and not extension(leaf.cert, x509.SubjectKeyIdentifier)
            and leaf.cert.not_valid_after_utc - datetime.now(UTC) <= _KUBEADM_LIFETIME < apparent - timedelta(days=1)
        ):
            self.warnings.append("kubeadm does not record lifetimes, so its default of 365d is used; see --expiry")
            return _KUBEADM_LIFETIME
        return apparent

    def add(
        self, path: Path, profile: Profile, ca: Authority, earlier: CertFile | None, keeps_key: bool = False
    ) -> x509.Certificate:
        """Sign a certificate, for a new key or the earlier one. Raises CertsError."""
        public: CertificatePublicKeyTypes
        embedded = _EMBEDDED_KEY.search(earlier.content) if earlier and keeps_key else None
        if earlier and keeps_key:
            public = earlier.cert.public_key()
            self.warnings.append(f"{path} keeps its key, which is shared, encrypted or not in a file of its own")
        else:
            key, key_path = new_key(profile.key_type), (earlier and earlier.key_path) or usual_key_path(path)
            previous = key_path.read_bytes() if key_path.exists() else b""
            self.files.append(File(key_path, key_pem(key, previous), is_secret=True))
            public = key.public_key()
        cert = sign(profile, public, ca.cert, ca.key)
        content = certs_pem([cert, *_chain(earlier, ca.cert)]) + (embedded[0] + b"\n" if embedded else b"")
        if cert.not_valid_after_utc - cert.not_valid_before_utc < profile.lifetime + SKEW:
            content = f"{_REQUESTED}{profile.lifetime // timedelta(seconds=1)}s\n".encode() + content
            self.warnings.append(
                f"certificates are shortened to {expiry_date(cert)}, when their CA {ca.file.path} expires; "
                "`quorate certs rotate-ca` replaces it"
            )
        self.files.append(File(path, content))
        return cert

    def renew(self, leaf: CertFile, ca: Authority) -> Row:
        """Sign a certificate again, for a new key if the earlier one can be replaced. Raises CertsError."""
        if leaf.cert.serial_number in self.found.revoked:
            raise CertsError(f"{leaf.path} is revoked; nothing was changed. Move it out of {self.found.home}")
        keeps_key = bool(_EMBEDDED_KEY.search(leaf.content)) or not self.found.has_own_key(leaf)
        return Row("renewed", leaf.path, self.add(leaf.path, self.profile(leaf), ca, leaf, keeps_key))


def _chain(earlier: CertFile | None, ca: x509.Certificate) -> list[x509.Certificate]:
    """Return the CAs that follow the certificate in its file."""
    if earlier is None or len(earlier.certs) == 1:
        return []
    return earlier.certs[1:] if is_issued_by(earlier.cert, ca) else [ca]


def run(context: Context) -> None:
    wanted = options_of(context)
    with locked(wanted.home):
        plan = Plan(found := Inventory(wanted.home), wanted)
        found.require_files()
        rows = [plan.renew(leaf, _authority(found, leaf)) for leaf in _chosen(found, wanted.names)]
        write(plan.files)
    if not wanted.names and (outside := api_server_client_outside(wanted.home)):
        plan.warnings.append(f"{outside} is not renewed: use --dir={outside.parent} to include it")
    context.print(rows_report(rows, plan.warnings, _ADVICE, wanted.wants_json))


def api_server_client_outside(home: Path) -> Path | None:
    """Return the API server's certificate for etcd, if `home` is kubeadm's folder for etcd."""
    path = home.resolve().parent / API_SERVER_CLIENT
    return path if home.resolve().name == "etcd" and path.exists() else None


def _chosen(found: Inventory, names: Sequence[str]) -> list[CertFile]:
    """Return the certificates with these names, or all. Raises CertsError."""

    def names_of(path: Path) -> set[Path]:
        inside = path.relative_to(found.home)
        return {path, path.parent, inside, inside.parent, inside.parent / inside.stem}

    chosen = {Path(name) for name in names}
    for path, problem in found.problems.items():
        if not chosen or chosen & names_of(path):
            raise CertsError(problem)
    if unknown := chosen.difference(*[names_of(leaf.path) for leaf in found.leaves]):
        raise CertsError(
            f"{found.home} has no server, peer or client certificate named {str(min(unknown))!r}: "
            "`quorate certs list` shows the files, and `quorate certs rotate-ca` replaces a CA"
        )
    if not found.leaves:
        raise CertsError(f"{found.home} holds only CAs: `quorate certs rotate-ca` replaces them")
    if not chosen:
        found.refuse_backups()
    return [leaf for leaf in found.leaves if not chosen or chosen & names_of(leaf.path)]


def _authority(found: Inventory, leaf: CertFile) -> Authority:
    """Return the CA that signed a certificate. Raises CertsError."""
    if issuer := found.issuer(leaf):
        if (authority := Authority.load(issuer[0])).cert.public_key() == issuer[1].public_key():
            return authority
        hint = "during a rotation, run `quorate certs rotate-ca reissue`"
    else:
        hint = next(iter(found.problems.values()), "put that CA and its key there, or name the other certificates")
    raise CertsError(
        f"cannot renew {leaf.path}, because the key of its CA {leaf.cert.issuer.rfc4514_string()!r} is not in "
        f"{' or '.join(map(str, found.ca_folders))}; nothing was changed: {hint}"
    )
