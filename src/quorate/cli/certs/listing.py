"""`quorate certs list`."""

from collections.abc import Iterator
from contextlib import suppress
from datetime import UTC, datetime

from cryptography import x509

from quorate.cli.certs import CertsError
from quorate.cli.certs.inventory import CertFile, Inventory
from quorate.cli.certs.options import options_of
from quorate.cli.certs.output import expiry_date, expiry_time, json_report, text_report
from quorate.cli.certs.rotation import record_path
from quorate.cli.certs.signing import common_name, hosts_of, is_issued_by, key_type_of
from quorate.cli.framework.program import Context


def run(context: Context) -> None:
    wanted = options_of(context)
    found = Inventory(wanted.home)
    found.require_files()
    cas: dict[x509.Certificate, CertFile] = {}  # each CA once, although every member has a copy
    for file in (*found.cas, *found.bundles):
        for cert in file.certs:
            cas.setdefault(cert, file)
    listed = [*cas.items(), *[(file.cert, file) for file in found.leaves]]
    warnings = [*found.problems.values(), *[text for leaf in found.leaves for text in _warnings(leaf, list(cas))]]
    if any(record_path(file).exists() for file in found.cas):
        warnings.append("a rotation of the CAs is not finished: see `quorate certs rotate-ca --help`")
    if wanted.wants_json:
        context.print(json_report({"certificates": [_entry(*each) for each in listed]}, warnings))
    else:
        header = ("FILE", "KIND", "NAME", "EXPIRES", "LEFT", "HOSTS")
        context.print(text_report([header, *[_row(*each) for each in listed]], warnings))


def _row(cert: x509.Certificate, file: CertFile) -> tuple[str, ...]:
    left = cert.not_valid_after_utc - datetime.now(UTC)
    shown = "expired" if left.days < 0 else f"{left.days}d" if left.days else f"{left.seconds // 3600}h"
    return (
        str(file.path),
        file.kind,
        common_name(cert.subject) or "-",
        expiry_date(cert),
        shown,
        ",".join(hosts_of(cert)),
    )


def _entry(cert: x509.Certificate, file: CertFile) -> dict[str, object]:
    return {
        "path": str(file.path),
        "kind": file.kind,
        "name": common_name(cert.subject),
        "subject": cert.subject.rfc4514_string(),
        "issuer": cert.issuer.rfc4514_string(),
        "hosts": hosts_of(cert),
        "key_type": key_type_of(cert),
        "expires": expiry_time(cert),
        "expired": cert.not_valid_after_utc <= datetime.now(UTC),
    }


def _warnings(leaf: CertFile, cas: list[x509.Certificate]) -> Iterator[str]:
    """Yield the reasons why a certificate fails before its own expiry."""
    issuers = [ca for ca in (*cas, *leaf.certs[1:]) if is_issued_by(leaf.cert, ca)]
    last = max(issuers, key=lambda ca: ca.not_valid_after_utc, default=leaf.cert)
    if last.not_valid_after_utc < leaf.cert.not_valid_after_utc:
        yield f"the CA {common_name(last.subject)!r} expires on {expiry_date(last)}, before certificates that it signed"
    if leaf.key_path:
        with suppress(OSError):  # listing needs no permission to read keys
            try:
                leaf.pair()
            except CertsError as error:
                yield str(error)
