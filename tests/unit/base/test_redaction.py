"""Secrets are redacted in every form of a flag that etcd accepts."""

import pytest

from quorate.base.redaction import REDACTED, without_secrets


@pytest.mark.parametrize("secret", ["pw", "-pw", "--pw", "--p=w"])
@pytest.mark.parametrize("separator", ["=", " "])
@pytest.mark.parametrize("dashes", ["-", "--"])
def test_password_after_a_boolean_flag(dashes: str, separator: str, secret: str) -> None:
    line = f"etcd --enable-pprof {dashes}discovery-password{separator}{{}} --name a"
    assert without_secrets(line.format(secret).split()) == line.format(REDACTED).split()
