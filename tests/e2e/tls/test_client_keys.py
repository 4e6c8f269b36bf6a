"""A client passes its key to OpenSSL unconverted if it can, and `etcdctl` then starts without slow imports."""

import re
import runpy
import subprocess
import sys

import pytest
from cryptography.hazmat.bindings._rust import openssl
from cryptography.hazmat.primitives import serialization

from quorate.client.target import TlsOptions
from quorate.tls import _serialization
from quorate.tls.pem import KeyPair
from tests.e2e.tls.clients import info
from tests.support.certificates import Authority
from tests.support.oracle import environment, quorate_path
from tests.support.tls_members import embedded, served

pytestmark = pytest.mark.process

KEYS = [("ec", ""), ("ec", "pkcs8"), ("rsa", ""), ("rsa", "pkcs8"), ("ed25519", "pkcs8")]
LIST_SLOW_IMPORTS = """
import sys
from quorate.cli.etcdctl.main import run
assert run(sys.argv[1:]) == 0
print(*sorted({"cryptography.hazmat.primitives.serialization", "encodings.idna"} & set(sys.modules)))
"""


@pytest.fixture(scope="module")
def authority(tmp_path_factory):
    return Authority(tmp_path_factory.mktemp("pki"))


@pytest.fixture(scope="module")
def port(authority, tmp_path_factory):
    """Yield the port of a member that requires a client certificate."""
    tls = info(authority.issue("server"), authority, client_cert_auth=True)
    with embedded(tmp_path_factory.mktemp("member"), tls) as member:
        yield member.client_port


@pytest.mark.tier("ci")
@pytest.mark.parametrize(("key", "form"), KEYS)
def test_key_works_under_any_label_like_the_converted_key(key, form, authority, port):
    """Go recognizes a key by its content, and OpenSSL by its label."""

    def is_served(context):
        context.set_alpn_protocols(["http/1.1"])
        return served(port, context)

    pair = authority.issue("client", key=key, form=form)
    converted = TlsOptions(str(authority.cert)).context()
    assert not is_served(converted)
    KeyPair(pair.cert.read_bytes(), pair.key.read_bytes()).load(converted.load_cert_chain, "", "")
    assert is_served(converted)
    for label in ("", "RSA ", "EC ", "ECDSA "):
        pair.key.write_text(re.sub(r"(BEGIN|END) .*PRIVATE", rf"\1 {label}PRIVATE", pair.key.read_text()))
        assert is_served(TlsOptions(str(authority.cert), str(pair.cert), str(pair.key)).context()), label


@pytest.mark.tier("ci")
@pytest.mark.parametrize(("key", "form"), KEYS)
def test_etcdctl_with_tls_imports_no_slow_modules(key, form, authority, port):
    pair = authority.issue("client", key=key, form=form)
    flags = [f"--endpoints=localhost:{port}", f"--cacert={authority.cert}", f"--cert={pair.cert}", f"--key={pair.key}"]
    command = [sys.executable, "-c", LIST_SLOW_IMPORTS, *flags, "put", "a", "b"]
    env = environment({"PYTHONPATH": quorate_path()})
    done = subprocess.run(command, capture_output=True, text=True, check=False, env=env)
    assert done.stdout == "OK\n\n", done.stderr


@pytest.mark.parametrize("has_private_names", [True, False])
def test_key_parsers_are_the_public_functions_of_cryptography(has_private_names, monkeypatch):
    if not has_private_names:
        monkeypatch.delattr(openssl, "keys")
    found = runpy.run_path(_serialization.__file__)
    assert found["load_der_private_key"] is serialization.load_der_private_key
    assert found["load_der_public_key"] is serialization.load_der_public_key
