"""Mutations that revert fixes of which certificates are trusted."""

from typing import Final

from tests.mutation.fault import Edit, Fault, Suite, one_edit

TLS: Final = (
    Fault(
        "commented-ca-trusted",
        "A CA stays trusted although its PEM block is commented out or indented.",
        Suite("tests/e2e/tls/test_files.py::test_commented_out_or_malformed_ca_is_not_trusted[quorate]"),
        (
            Edit("tls/pem.py", r'rb"^(?:\xef\xbb\xbf)?-----BEGIN "', 'rb"-----BEGIN "'),
            Edit("tls/pem.py", "^-----END", "-----END"),
        ),
    ),
    one_edit(
        "rsa-exponent-one-accepted",
        "A certificate with the RSA exponent 1 is accepted, although anyone can sign for its key.",
        Suite("tests/e2e/tls/test_verifier.py::test_rsa_key_with_an_unsafe_exponent_is_refused"),
        "tls/certificate.py",
        "exponent == 1 or exponent % 2 == 0",
        "exponent % 2 == 0",
    ),
    one_edit(
        "unix-roots-on-windows",
        "On Windows, the client trusts the CAs in /etc/ssl, a folder that any user can create there.",
        Suite("tests/unit/client/test_platform.py::test_windows_trusts_only_its_roots_for_servers_and_the_named_file"),
        "tls/pem.py",
        "usual_files, usual_directories = [], []",
        "usual_files, usual_directories = [*_SYSTEM_FILES], [*_SYSTEM_DIRECTORIES]",
    ),
)
