"""How a member that joins a running cluster interprets the other members' responses."""

from __future__ import annotations

import json

import pytest

from quorate.interfaces import NullLog
from quorate.membership.cluster import Cluster
from quorate.membership.member import Member
from quorate.server.boot.join import Answer, PeerProbe, join

URLS = {name: f"http://{name}:2380" for name in ("a", "b", "c")}
STARTED = {"a": 1, "b": 2}


class FakePeers(PeerProbe):
    """Fake running members "a" and "b", which may report different members at the peer URL of joining member "c"."""

    def __init__(self, at_c: dict[str, dict[str, object] | None]) -> None:
        self.at_c = at_c

    def get(
        self, urls: list[str], limit_ns: int, headers: dict[str, str] | None = None, body: bytes = b""
    ) -> list[Answer | None]:
        return [self._answer(url) for url in urls]

    def _answer(self, url: str) -> Answer | None:
        peer = url[len("http://")]
        if peer == "c":
            return None
        if url.endswith("/version"):
            return Answer(200, {}, b'{"etcdserver":"3.5.0","etcdcluster":"3.5.0"}')
        if not url.endswith("/members"):
            return None
        listed: list[dict[str, object]] = [
            {"id": number, "peerURLs": [URLS[name]], "name": name, "clientURLs": [f"http://{name}:2379"]}
            for name, number in STARTED.items()
        ]
        known = self.at_c[peer]
        if known is not None:
            listed.append({"peerURLs": [URLS["c"]], **known})
        return Answer(200, {"x-etcd-cluster-id": "77"}, json.dumps(listed).encode())


FORMER = {"id": 3, "name": "c", "clientURLs": ["http://c:2379"]}


@pytest.mark.parametrize("lagging", [FORMER, None])
@pytest.mark.parametrize("first", ["a", "b"])
def test_joining_member_does_not_take_its_id_from_a_lagging_peer(first: str, lagging: dict[str, object] | None) -> None:
    other = "b" if first == "a" else "a"
    initial = Cluster(NullLog(), 1)
    for number, name in enumerate(URLS, 100):
        initial.members[number] = Member(number, [URLS[name]], name)
    joined = join(initial, 102, FakePeers({first: {"id": 4}, other: lagging}), NullLog())
    assert {member.name: member.id for member in joined.member_list()} == {"a": 1, "b": 2, "c": 4}
