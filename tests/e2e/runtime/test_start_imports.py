"""Imports take most of the CPU time of a member's start, so a member must not import what it does not use."""

from contextlib import closing

import pytest

from tests.support.oracle import Member

UNUSED = {
    "OpenSSL", "bcrypt", "cryptography", "dns", "email", "grpc", "jwt", "obstore", "opentelemetry",
    "starlette", "yaml", "quorate.auto_membership.startup", "quorate.cli.etcd.configfile", "quorate.client",
    "quorate.console", "quorate.proxy",
}  # fmt: skip


@pytest.mark.process
def test_plain_member_imports_no_unused_features() -> None:
    with closing(Member("quorate")) as member:
        member.launcher = ["env", "PYTHONPROFILEIMPORTTIME=1"]
        lines = member.start().log().splitlines()
    imported = {line.rpartition("|")[2].strip() for line in lines if line.startswith("import time:")}
    assert "quorate.runtime.member" in imported
    assert imported & UNUSED == set()
