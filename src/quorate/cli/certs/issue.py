"""`quorate certs NAME[=HOST,...] ...`: create or renew the folders of members or applications, and the first CAs."""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final

from cryptography import x509
from cryptography.x509.oid import NameOID

from quorate.cli.certs import CertsError
from quorate.cli.certs.files import File, locked, write
from quorate.cli.certs.inventory import Authority, CertFile, Inventory, parse_file, usual_key_path
from quorate.cli.certs.layouts import LAYOUTS, Layout, existing_ca, layout_of
from quorate.cli.certs.names import application_name, hosts_in, member_name
from quorate.cli.certs.options import CA_CN, CA_EXPIRY, EXPIRY, KEY_TYPE, Options, lifetime, options_of
from quorate.cli.certs.output import Row, expiry_date, json_report, text_report
from quorate.cli.certs.renewal import Plan
from quorate.cli.certs.signing import (
    Profile,
    certs_pem,
    common_name,
    hosts_of,
    is_issued_by,
    key_pem,
    new_key,
    new_profile,
    sign,
    with_common_name,
)
from quorate.cli.framework.program import Context
from quorate.tls.pem import readable_certificates

_CLIENT_CN: Final = "client"


@dataclass(frozen=True)
class Made:
    """The result: a row for each CA and each folder, by their names. A folder shows what expires first in it."""

    layout: Layout
    cas: dict[str, Row]
    members: dict[str, Row]
    warnings: Sequence[str]


def run(context: Context) -> None:
    wanted = options_of(context)
    made = make(wanted)
    context.print(as_json(made) if wanted.wants_json else as_text(wanted, made))


def make(wanted: Options) -> Made:
    """Write the files. Raises CertsError, OSError or ValueError."""
    if not wanted.names:
        raise CertsError("give at least one NAME, or a command such as list; --help has examples")
    with locked(wanted.home):
        found = Inventory(wanted.home)
        words = {(application_name if wanted.client_only else member_name)(word, found): word for word in wanted.names}
        issuer = Issuer(Plan(found, wanted), LAYOUTS[wanted.layout] if wanted.layout else layout_of(found))
        purposes = dict.fromkeys(("ca", "ca" if wanted.client_only else issuer.layout.peer_authority))
        cas = {"CA" if purpose == "ca" else "peer CA": issuer.authority(purpose) for purpose in purposes}
        members = {name: issuer.folder(name, word) for name, word in words.items()}
        if any(row.status == "new" for row in cas.values()):
            (wanted.home / "ca").mkdir(mode=0o700, parents=True, exist_ok=True)
        write(issuer.plan.files)
    return Made(issuer.layout, cas, members, issuer.plan.warnings)


class Issuer:
    """Adds the files of CAs and folders to a plan."""

    def __init__(self, plan: Plan, layout: Layout) -> None:
        self.plan = plan
        self.wanted = plan.wanted
        self.layout = layout
        self.authorities: dict[str, Authority] = {}
        members = {each.path.parent for each in plan.found.leaves if each.kind != "client"}
        self.users = {
            common_name(each.cert.subject): each.path.parent.name
            for each in plan.found.leaves
            if each.path.parent in members and each.path.stem == layout.client
        }
        """The etcd users of the existing members, each with one such member."""

    def authority(self, purpose: str) -> Row:
        """Load a CA, or create it."""
        wanted, plan = self.wanted, self.plan
        if file := existing_ca(plan.found, self.layout, purpose):
            self.authorities[purpose] = Authority.load(file)
            for flag, value in (("--ca-expiry", wanted.ca_expiry), ("--ca-cn", wanted.ca_cn)):
                if value:
                    plan.warnings.append(f"{flag} has no effect on the existing CA {file.path}")
            return Row("kept", file.path, self.authorities[purpose].cert)
        name = (wanted.ca_cn or CA_CN) + ("" if purpose == "ca" else " peers")
        key = new_key(key_type := wanted.key_type or KEY_TYPE)
        profile = new_profile(_subject(name), "ca", key_type, wanted.ca_expiry or lifetime(CA_EXPIRY))
        cert, path = sign(profile, key.public_key(), None, key), self.layout.path(wanted.home / "ca", purpose)
        if path.exists() or usual_key_path(path).exists():
            raise CertsError(f"{path} exists, but cannot be used as a CA; nothing was changed")
        plan.files += [File(usual_key_path(path), key_pem(key), is_secret=True), File(path, certs_pem([cert]))]
        self.authorities[purpose] = Authority(CertFile(path, certs_pem([cert]), [cert]), cert, key)
        for unused in (Path("ca.pem"), Path("ca.crt")):
            if purpose == "ca" and unused.exists() and usual_key_path(unused).exists():
                plan.warnings.append(f"the CA {unused} in the current directory is not used; add --dir=. to use it")
        return Row("new", path, cert)

    def folder(self, name: str, word: str) -> Row:
        """Add the trusted CA files and the certificates of a member or an application."""
        layout, folder = self.layout, self.wanted.home / name
        for purpose, ca in self.authorities.items():
            trusted = layout.path(folder, purpose)  # it keeps CAs that were appended to it
            known = readable_certificates(trusted.read_bytes()) if trusted.exists() else []
            if not any(x509.load_der_x509_certificate(each.raw) == ca.cert for each in known):
                self.plan.files.append(File(trusted, certs_pem(ca.file.certs)))  # during a rotation these are two
        certs, status = [], "new"
        for kind in ("client",) if self.wanted.client_only else ("server", "peer", "client"):
            path = layout.path(folder, layout.client if kind == "client" else kind)
            earlier = parse_file(path, path.read_bytes()) if path.exists() else None
            profile = self._client(name, earlier) if kind == "client" else self._server(name, word, kind, earlier)
            ca = self.authorities[layout.peer_authority if kind == "peer" else "ca"]
            certs.append(self.plan.add(path, profile, ca, earlier))
            if earlier:
                status = "renewed"
                self.plan.warnings += _changes(name, earlier, certs[-1], ca)
        return Row(status, folder, min(certs, key=lambda cert: cert.not_valid_after_utc))

    def _new(self, subject: x509.Name, kind: str) -> Profile:
        return new_profile(subject, kind, self.wanted.key_type or KEY_TYPE, self.wanted.expiry or lifetime(EXPIRY))

    def _server(self, name: str, word: str, kind: str, earlier: CertFile | None) -> Profile:
        profile = self.plan.profile(earlier) if earlier else self._new(_subject(name), kind)
        if earlier and "=" not in word:
            return profile
        others = [each for each in profile.extensions if not isinstance(each[0], x509.SubjectAlternativeName)]
        return replace(profile, extensions=[*others, (hosts_in(word), False)])

    def _client(self, name: str, earlier: CertFile | None) -> Profile:
        user = self.wanted.client_cn
        if earlier is None:
            return self._new(_subject(user or self._default_user(name), self.layout.client_organization), "client")
        profile = self.plan.profile(earlier)
        return replace(profile, subject=with_common_name(profile.subject, user)) if user else profile

    def _default_user(self, name: str) -> str:
        if self.wanted.client_only:
            if name in self.users and name != "root":  # the name root asks for that user
                raise CertsError(
                    f"{name!r} is the user of the member {self.users[name]}: choose another name for the application, "
                    f"or add --client-cn={name} to share that user"
                )
            return name
        if len(self.users) > 1:
            self.plan.warnings.append(f"the members' users differ, so {name} gets {_CLIENT_CN!r}; see --client-cn")
        return (len(self.users) == 1 and next(iter(self.users))) or _CLIENT_CN


def _subject(name: str, organization: str = "") -> x509.Name:
    parts = {NameOID.COMMON_NAME: name, NameOID.ORGANIZATION_NAME: organization}
    return x509.Name([x509.NameAttribute(oid, value) for oid, value in parts.items() if value])


def _changes(name: str, earlier: CertFile, cert: x509.Certificate, ca: Authority) -> list[str]:
    """Return warnings about what a renewed certificate no longer has."""
    changes = []
    if dropped := [host for host in hosts_of(earlier.cert) if host not in hosts_of(cert)]:
        changes.append(f"{name} is no longer valid for {', '.join(dropped)}")
    if (user := common_name(cert.subject)) != (before := common_name(earlier.cert.subject)):
        changes.append(f"the client certificate of {name} is now for user {user!r}, not {before!r}")
    if not is_issued_by(earlier.cert, ca.cert):
        changes.append(f"{name} had another CA before; members and clients must trust {ca.file.path}")
    return changes


def as_text(wanted: Options, made: Made) -> str:
    """Return the CAs and folders with their expiry dates, the warnings, and the next steps."""
    rows = [*made.cas.items(), *made.members.items()]
    table = [(f"{name}, {row.status}", str(row.path), f"until {expiry_date(row.cert)}") for name, row in rows]
    if wanted.client_only:
        return text_report(table, made.warnings, "Give each application its folder, and keep the key in it private.\n")
    place = "/etc/kubernetes/pki/etcd" if made.layout.name == "kubeadm" else "/etc/etcd/ssl"
    secrets = made.cas["CA"].path.parent.absolute() if wanted.home == Path() else made.cas["CA"].path.parent
    steps = f"""\
If the members read these folders directly, as in a cluster on one machine,
there is nothing to copy. Otherwise, copy each member's folder to
{place} on its machine.
Only the user that runs etcd should be able to read the keys.
Keep the CA keys in {secrets} private: they can issue trusted certificates.
To renew, run `quorate certs renew`, and replace any copies.
"""
    return text_report(table, made.warnings, steps)


def as_json(made: Made) -> str:
    members = [{"name": name, **row.as_json()} for name, row in made.members.items()]
    cas = [row.as_json() for row in made.cas.values()]
    return json_report({"layout": made.layout.name, "cas": cas, "members": members}, made.warnings)
