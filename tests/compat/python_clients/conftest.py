"""A fixture that connects a python-etcd3 client to a member."""

from collections.abc import Iterator

import pytest

from quorate.compat import etcd3
from tests.support.oracle import Member


@pytest.fixture
def etcd(member: Member) -> Iterator[etcd3.Etcd3Client]:
    with etcd3.client("127.0.0.1", member.client_port, timeout=20) as client:
        client.channel.delete("", from_key=True)
        yield client
