"""`quorate certs rotate-ca`: replace the CAs, so that after each step all certificates in use are trusted.

`start` writes a record beside each CA, such as ca.pem.rotation, with the new CA, its key, and the old CA. Each step
derives what is left to do from the record and the files, so it can be repeated. `reissue` first copies the old CA and
its key to a file such as ca.pem.retired-1a2b3c4d, which is never deleted. `finish` removes the record last.
"""

import re
import secrets
from collections.abc import Sequence
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from pathlib import Path
from typing import Final

from cryptography import x509
from cryptography.hazmat.primitives import hashes

from quorate.base.shell import shell_word
from quorate.cli.certs import CertsError
from quorate.cli.certs.files import File, locked, write
from quorate.cli.certs.inventory import Authority, CertFile, Inventory, parse_file
from quorate.cli.certs.options import Options, options_of
from quorate.cli.certs.output import Row, rows_report
from quorate.cli.certs.renewal import Plan, api_server_client_outside
from quorate.cli.certs.signing import (
    certs_pem,
    common_name,
    is_issued_by,
    key_pem,
    new_key,
    new_profile,
    profile_of,
    sign,
    with_common_name,
)
from quorate.cli.framework.program import Context
from quorate.tls import TlsError
from quorate.tls.pem import KeyPair

_NEXT: Final = {"start": "reissue", "reissue": "finish"}
_ADVICE: Final = {
    "start": """\
Install the CA files on all members and clients. Restart upstream etcd members
one at a time, and clients that do not reload CAs. If other machines have the
CA's key too, as with kubeadm, copy the .rotation file to them before you run
this step there. Otherwise each machine gets a different CA.
""",
    "reissue": """\
Install the certificates and keys on all members and clients. Restart clients
that do not reload them. Certificates of the old CAs that are not in this
directory stop working after the next step, so replace them too.
""",
    "finish": """\
Install the CA files on all members and clients. Restart upstream etcd members
one at a time. The old CAs and their keys stay in the .retired files.
""",
}


@dataclass(frozen=True)
class Rotation:
    """The rotation of one CA. `current` is the old CA until `reissue`, and then the new one."""

    current: Authority
    old: x509.Certificate
    new: Authority

    @property
    def is_switched(self) -> bool:
        return self.current.cert == self.new.cert


def record_path(ca: CertFile) -> Path:
    return ca.path.with_name(f"{ca.path.name}.rotation")


def run(context: Context) -> None:
    wanted = options_of(context)
    (step,) = wanted.names
    with locked(wanted.home):
        plan = Plan(Inventory(wanted.home), wanted)
        cas = _authorities(plan.found)
        if wanted.ca_expiry and (step != "start" or any(record_path(ca.file).exists() for ca in cas)):
            plan.warnings.append("--ca-expiry has no effect, because the new CAs already exist")
        rows = {"start": _start, "reissue": _reissue, "finish": _finish}[step](plan, cas)
    done = "" if rows else "This step was already done.\n\n"
    following = f"Next: {_command(_NEXT[step], wanted.home)}\n" if step in _NEXT else ""
    context.print(rows_report(rows, plan.warnings, done + _ADVICE[step] + following, wanted.wants_json))


def _authorities(found: Inventory) -> list[Authority]:
    """Return the CAs to rotate, which may have expired. Raises CertsError if a step could miss a file."""
    found.require_files()
    if found.problems:
        raise CertsError(next(iter(found.problems.values())))
    if outside := api_server_client_outside(found.home):
        raise CertsError(f"the API server would lose access, because {outside} is left out: use --dir={outside.parent}")
    if not found.cas:
        raise CertsError(f"{found.home} has no CA: set --dir to the directory that holds the CA and its key")
    cas = [Authority(file, *file.pair()) for file in [each for each in found.cas if each.key_path] or found.cas]
    for ca in cas:
        for file in found.bundles:
            has_key = (file.key_path and file is not ca.file) or b"PRIVATE KEY-----" in file.content
            if has_key and _copies(ca.cert, file):
                raise CertsError(f"{file.path} has a copy of a CA's key: move that key out of {found.home}")
        if ca.cert.issuer != ca.cert.subject:
            raise CertsError(f"{ca.file.path} is an intermediate CA: get its successor from the CA that signed it")
    found.refuse_backups()
    return cas


def _recorded(ca: Authority) -> Rotation | None:
    """Return the unfinished rotation of a CA, if any. Raises CertsError."""
    if not (path := record_path(ca.file)).exists():
        return None
    record = parse_file(path, path.read_bytes())
    if len(record.certs) != 2 or ca.cert not in record.certs:
        raise CertsError(f"{path} belongs to another CA than {ca.file.path}: move it away")
    try:
        key = KeyPair(record.content, record.content).key
    except TlsError as error:
        raise CertsError(f"cannot load {path}: {error}") from None
    return Rotation(ca, record.certs[1], Authority(ca.file, record.cert, key))


def _begin(ca: Authority, wanted: Options) -> Rotation:
    """Create and record a CA like this one. Its name differs, because some clients find a CA only by its name."""
    profile = profile_of(ca.cert)
    if ca.cert.version is x509.Version.v1:
        profile = new_profile(profile.subject, "ca", profile.key_type, profile.lifetime)
    name = re.sub(r" \d{8}-[0-9a-f]{4}$", "", common_name(profile.subject)).encode()[:50].decode(errors="ignore")
    subject = with_common_name(profile.subject, f"{name} {datetime.now(UTC):%Y%m%d}-{secrets.token_hex(2)}".strip())
    key = new_key(profile.key_type)
    profile = replace(profile, subject=subject, lifetime=wanted.ca_expiry or profile.lifetime)
    cert = sign(profile, key.public_key(), None, key)
    write([File(record_path(ca.file), certs_pem([cert, ca.cert]) + key_pem(key), is_secret=True)])
    return Rotation(ca, ca.cert, Authority(ca.file, cert, key))


def _start(plan: Plan, cas: Sequence[Authority]) -> list[Row]:
    recorded = [_recorded(ca) for ca in cas]
    if any(each and each.is_switched for each in recorded):
        raise _wrong_order(plan.found, "the previous rotation is past this step, and not finished", "finish")
    rotations = [each or _begin(ca, plan.wanted) for ca, each in zip(cas, recorded, strict=True)]
    rows = [Row("new CA", record_path(each.new.file), each.new.cert) for each in rotations if each not in recorded]
    for file in plan.found.bundles:
        if added := _missing(file, rotations):
            plan.files.append(File(file.path, file.content.rstrip(b"\n") + b"\n" + certs_pem(added)))
            rows.append(Row("new CA added", file.path, added[0]))
    write(plan.files)
    return rows


def _missing(file: CertFile, rotations: Sequence[Rotation]) -> list[x509.Certificate]:
    """Return the new CAs that a trusted CA file lacks."""
    return [each.new.cert for each in rotations if _copies(each.old, file) and each.new.cert not in file.certs]


def _copies(ca: x509.Certificate, file: CertFile) -> list[x509.Certificate]:
    """Return a CA's certificates in a file. They differ from `ca` if the CA was extended with the same key."""
    return [each for each in file.certs if each.public_key() == ca.public_key()]


def _reissue(plan: Plan, cas: Sequence[Authority]) -> list[Row]:
    rotations = [each for ca in cas if (each := _recorded(ca))]
    if len(rotations) < len(cas):
        raise _wrong_order(plan.found, "the new CAs do not exist yet", "start")
    _require_trust(plan.found, rotations)
    rows = [plan.renew(leaf, each.new) for leaf, each in _of_old_cas(plan.found, rotations)]
    for each in rotations:
        _switch(each)
    write(plan.files)
    return rows


def _require_trust(found: Inventory, rotations: Sequence[Rotation]) -> None:
    for file in found.bundles:
        if _missing(file, rotations):
            if any(each.is_switched for each in rotations):
                source = rotations[0].current.file.path.parent
                raise CertsError(f"{file.path} lacks the new CA; nothing was changed. Replace it with that in {source}")
            raise _wrong_order(found, f"{file.path} lacks the new CA", "start")


def _of_old_cas(found: Inventory, rotations: Sequence[Rotation]) -> list[tuple[CertFile, Rotation]]:
    return [(leaf, each) for leaf in found.leaves for each in rotations if is_issued_by(leaf.cert, each.old)]


def _switch(rotation: Rotation) -> None:
    """Make the new CA the one that signs. It goes first in its file, where other tools look for it."""
    file, new = rotation.current.file, rotation.new
    assert file.key_path
    secret = file.key_path.read_bytes()
    if not rotation.is_switched:
        retired = file.path.with_name(f"{file.path.name}.retired-{rotation.old.fingerprint(hashes.SHA256())[:4].hex()}")
        write([File(retired, certs_pem([rotation.old]) + secret, is_secret=True)])
    if not rotation.is_switched or file.cert != new.cert:
        ordered = certs_pem(dict.fromkeys([new.cert, *file.certs]))
        write([File(file.key_path, key_pem(new.key, secret), is_secret=True), File(file.path, ordered)])


def _finish(plan: Plan, cas: Sequence[Authority]) -> list[Row]:
    rotations = [each for ca in cas if (each := _recorded(ca))]
    if not rotations and not any(any(ca.file.path.parent.glob(f"{ca.file.path.name}.retired-*")) for ca in cas):
        raise _wrong_order(plan.found, "no rotation has been started", "start")
    if not all(each.is_switched for each in rotations) or _of_old_cas(plan.found, rotations):
        raise _wrong_order(plan.found, "the old CAs are still in use", "reissue")
    _require_trust(plan.found, rotations)
    rows = []
    for file in plan.found.bundles:
        if removed := [cert for each in rotations for cert in _copies(each.old, file)]:
            kept = [cert for cert in file.certs if cert not in removed]
            plan.files.append(File(file.path, certs_pem(kept)))
            rows.append(Row("old CA removed", file.path, kept[0]))
    write(plan.files)
    for each in rotations:
        record_path(each.current.file).unlink()
    return rows


def _wrong_order(found: Inventory, reason: str, step: str) -> CertsError:
    return CertsError(f"{reason}; nothing was changed. First run `{_command(step, found.home)}`")


def _command(step: str, home: Path) -> str:
    return f"quorate certs rotate-ca {step}" + ("" if home == Path("pki") else f" --dir={shell_word(str(home))}")
