"""Find the certificates, keys and CAs in a directory and its folders.

Files are recognized by their content, so the layouts of cfssl, kubeadm and openssl need no rules of their own. Only
the CAs in the directory itself or in its folder `ca` sign. In kubeadm's /etc/kubernetes/pki, only etcd's files count.
"""

import re
from collections import Counter
from dataclasses import dataclass
from datetime import UTC, datetime
from functools import cached_property
from pathlib import Path
from typing import Final

from cryptography import x509
from cryptography.x509.oid import ExtendedKeyUsageOID

from quorate.cli.certs import CertsError
from quorate.cli.certs.signing import certs_pem, common_name, extension, hosts_of, is_ca, is_issued_by, parse_certs
from quorate.tls import TlsError
from quorate.tls.pem import KeyPair, PrivateKey, malformed_blocks

API_SERVER_CLIENT: Final = "apiserver-etcd-client.crt"
_KUBERNETES: Final = frozenset({"apiserver.crt", "front-proxy-ca.crt", "sa.pub"})
_REVOKED: Final = re.compile(rb"^R\t[^\t]*\t[^\t]*\t([0-9A-F]+)\t", re.MULTILINE)
_SUFFIXES: Final = (".pem", ".crt", ".cert", ".cer", ".ca")


@dataclass(frozen=True)
class CertFile:
    """A file with one or more CAs, or with a certificate and its chain."""

    path: Path
    content: bytes
    certs: list[x509.Certificate]

    @property
    def cert(self) -> x509.Certificate:
        return self.certs[0]

    @property
    def kind(self) -> str:
        """One of "ca", "server", "peer" and "client". Only the file's name tells a peer from a server."""
        if is_ca(self.cert):
            return "ca"
        usages = extension(self.cert, x509.ExtendedKeyUsage)
        if not (ExtendedKeyUsageOID.SERVER_AUTH in usages if usages else hosts_of(self.cert)):
            return "client"
        return "peer" if "peer" in self.path.stem else "server"

    @cached_property
    def key_path(self) -> Path | None:
        return _key_beside(self.path)

    def pair(self) -> tuple[x509.Certificate, PrivateKey]:
        """Return the certificate and its key. In a file of CAs, the key can belong to any. Raises CertsError."""
        if self.key_path is None:
            raise CertsError(f"cannot sign with {self.path}: {usual_key_path(self.path).name} is missing; restore it")
        secret, errors = self.key_path.read_bytes(), []
        if b"ENCRYPTED" in secret:
            raise CertsError(f"{self.key_path} is encrypted: decrypt it with `openssl pkey`")
        for cert in self.certs if self.kind == "ca" else self.certs[:1]:
            try:
                return cert, KeyPair(certs_pem([cert]), secret).key
            except TlsError as error:
                errors.append(error)
        raise CertsError(f"cannot load {self.path} with {self.key_path}: {errors[0]}")


@dataclass(frozen=True)
class Authority:
    """A CA that can sign."""

    file: CertFile
    cert: x509.Certificate
    key: PrivateKey

    @classmethod
    def load(cls, file: CertFile) -> Authority:
        """Raises CertsError if the key is missing or wrong, or if the CA has expired."""
        found = cls(file, *file.pair())
        if found.cert.not_valid_after_utc <= datetime.now(UTC):
            raise CertsError(f"the CA {file.path} has expired: replace it with `quorate certs rotate-ca`")
        return found


class Inventory:
    """The certificates of a directory. `problems` has an error text for each file or folder that cannot be read."""

    def __init__(self, home: Path) -> None:
        self.home = home
        self.problems: dict[Path, str] = {}
        self.files: list[CertFile] = []
        entries = self._entries(home) if home.exists() else []
        names = {path.name for path in entries}
        if names & _KUBERNETES and (home / "ca").is_dir():
            self.ca_folders, entries = [home / "ca"], [each for each in entries if each.is_dir()]
        elif names & _KUBERNETES or (API_SERVER_CLIENT in names and (home / "etcd/ca.crt").exists()):
            self.ca_folders, entries = [home / "etcd"], [home / API_SERVER_CLIENT, home / "etcd"]
        else:
            self.ca_folders = [home / "ca", home]
        paths = [*entries, *[path for folder in entries if folder.is_dir() for path in self._entries(folder)]]
        seen = set()
        for path in sorted(paths, key=lambda path: (path.is_symlink(), path.parent not in self.ca_folders)):
            if path.suffix in _SUFFIXES and path.is_file() and path.resolve() not in seen:
                seen.add(path.resolve())
                self._add(path)
        self.leaves = [each for each in self.files if each.kind != "ca"]
        self.bundles = [each for each in self.files if each.kind == "ca"]
        """All files with CA certificates, including the members' trusted CA files."""

        self.cas = [each for each in self.bundles if each.path.parent in self.ca_folders]
        self.cas.sort(key=lambda each: each.key_path is None)

    def _entries(self, folder: Path) -> list[Path]:
        try:
            return sorted(path for path in folder.iterdir() if not path.name.startswith("."))
        except OSError as error:
            self.problems[folder] = f"cannot read {folder}: {error.strerror}"
            return []

    def _add(self, path: Path) -> None:
        if path.name.endswith(("-key.pem", ".key.pem")):
            return
        try:
            content = path.read_bytes()
            if b"CERTIFICATE-----" in content or _key_beside(path):  # otherwise it is a request, a CRL or the like
                self.files.append(parse_file(path, content))
        except OSError as error:
            self.problems[path] = f"cannot read {path}: {error.strerror}"
        except CertsError as error:
            self.problems[path] = str(error)

    def require_files(self) -> None:
        """Raise CertsError if no certificate was found."""
        if not self.files:
            nothing = f"no certificates in {self.home}: set --dir to the directory that holds them"
            raise CertsError(next(iter(self.problems.values()), nothing))

    def refuse_backups(self) -> None:
        """Raise CertsError if a folder looks like a backup, whose keys a command for all files would replace."""
        advice = f"nothing was changed. Move it out of {self.home}"
        for ca in self.bundles:
            if ca.key_path and ca not in self.cas:
                raise CertsError(f"{ca.path.parent} has a CA's key, so it may be a backup; {advice}")
        subjects = {leaf.path: leaf.cert.subject for leaf in self.leaves if leaf.kind != "client"}
        for path, subject in subjects.items():
            original = self.home / common_name(subject) / path.name
            if original != path and subjects.get(original) == subject:
                raise CertsError(f"{path.parent} is a copy of {original.parent}; {advice}")

    def issuer(self, leaf: CertFile) -> tuple[CertFile, x509.Certificate] | None:
        """Return the CA that signed a certificate, if it is one of `cas`, and its file."""
        return next(((file, ca) for file in self.cas for ca in file.certs if is_issued_by(leaf.cert, ca)), None)

    @cached_property
    def revoked(self) -> set[int]:
        """The serial numbers that `openssl ca -revoke` has recorded in a CA's folder."""
        records = [path.read_bytes() for folder in self.ca_folders if (path := folder / "index.txt").is_file()]
        return {int(serial, 16) for serial in _REVOKED.findall(b"\n".join(records))}

    def has_own_key(self, leaf: CertFile) -> bool:
        """Return whether a certificate's key is beside it, and can be replaced without breaking another certificate."""
        if leaf.key_path is None or b"ENCRYPTED" in leaf.key_path.read_bytes():
            return False
        return self._key_users[leaf.key_path.resolve()] == 1 and not self._key_users[_public_key(leaf)]

    @cached_property
    def _key_users(self) -> Counter[Path | bytes]:
        """The number of certificates for each key file, and for each public key that has no file of its own."""
        return Counter(each.key_path.resolve() if each.key_path else _public_key(each) for each in self.leaves)


def parse_file(path: Path, content: bytes) -> CertFile:
    """Raises CertsError."""
    try:
        if (certs := parse_certs(content)) and not malformed_blocks(content):
            return CertFile(path, content, certs)
    except ValueError:
        pass
    raise CertsError(f"{path} is not a valid certificate: restore it, or remove it and its key and issue it again")


def usual_key_path(path: Path) -> Path:
    return path.with_name(f"{path.stem}-key.pem") if path.suffix == ".pem" else path.with_suffix(".key")


def _key_beside(path: Path) -> Path | None:
    others = [path.with_name(path.stem + ending) for ending in (".key", "-key.pem", ".key.pem")]
    return next((each for each in (usual_key_path(path), *others) if each.is_file()), None)


def _public_key(file: CertFile) -> bytes:
    return x509.SubjectKeyIdentifier.from_public_key(file.cert.public_key()).digest
