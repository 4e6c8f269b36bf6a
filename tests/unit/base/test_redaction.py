"""Secrets are redacted in every form of a flag that etcd accepts."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from quorate.base.redaction import REDACTED, without_secrets
from quorate.ops.keys import secret_text


@pytest.mark.parametrize("secret", ["pw", "-pw", "--pw", "--p=w"])
@pytest.mark.parametrize("separator", ["=", " "])
@pytest.mark.parametrize("dashes", ["-", "--"])
def test_password_after_a_boolean_flag(dashes: str, separator: str, secret: str) -> None:
    line = f"etcd --enable-pprof {dashes}discovery-password{separator}{{}} --name a"
    assert without_secrets(line.format(secret).split()) == line.format(REDACTED).split()


@given(st.from_regex(secret_text.SECRET_WORD, fullmatch=True) | st.from_regex(secret_text._HEADER, fullmatch=True))
def test_every_secret_word_has_a_stem(word):
    assert secret_text._STEMS.search(word.casefold())
