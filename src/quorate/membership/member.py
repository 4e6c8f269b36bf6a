"""A cluster member: its ID, its URLs, and its JSON form in Raft entries, the database and snapshots.

An ID is the first 8 bytes, big-endian, of the SHA-1 of:

    | peer URLs, sorted, without separator | cluster token | decimal unix seconds, only for a member added at run time |

For example, "http://127.0.0.1:24701" with the token "tok1" gives 97e6743b0e6fffb3. The cluster ID is derived likewise
from the member IDs (ascending, 8 bytes big-endian each); for this one member it is 858f3e332583e1fd. IDs are
hexadecimal without leading zeros in keys, logs and headers, and decimal in JSON.

The JSON matches Go's encoding/json output for etcd's structs byte for byte: keys in field order, no spaces, empty
optional fields omitted, and `<`, `>` and `&` escaped.
Source: etcd's server/etcdserver/api/membership/member.go and client/pkg/types/{id,urls,urlsmap}.go.
"""

import hashlib
import json
import re
from dataclasses import dataclass, field

from quorate.base.gotext import quote, to_json
from quorate.base.urls import parse_url


class MalformedError(ValueError):
    """Stored or replicated JSON that has the wrong structure."""


def hex_id(member_id: int) -> str:
    """Return an id as etcd writes it in keys and logs."""
    return f"{member_id:x}"


def parse_hex_id(text: str) -> int:
    """Parse a hexadecimal ID. Raises ValueError."""
    if not re.fullmatch(r"[0-9a-fA-F]{1,16}", text):
        raise ValueError(f"strconv.ParseUint: parsing {quote(text)}: invalid syntax")
    return int(text, 16)


def compute_member_id(peer_urls: list[str], token: str, now_s: int | None = None) -> int:
    """Return the id of a member with these peer URLs; `now_s` is given for one that joins a running cluster."""
    text = "".join(sorted(peer_urls)) + token
    if now_s is not None:
        text += str(now_s)
    return int.from_bytes(hashlib.sha1(text.encode(), usedforsecurity=False).digest()[:8], "big")


def compute_cluster_id(member_ids: list[int]) -> int:
    """Return the id of a new cluster of these members."""
    packed = b"".join(member_id.to_bytes(8, "big") for member_id in sorted(member_ids))
    return int.from_bytes(hashlib.sha1(packed, usedforsecurity=False).digest()[:8], "big")


@dataclass(repr=False)
class Member:
    """A member. `name` and `client_urls` are empty until it has published itself."""

    id: int
    peer_urls: list[str]
    name: str = ""
    client_urls: list[str] = field(default_factory=list)
    is_learner: bool = False

    def started(self) -> bool:
        """Return whether the member has ever run: it publishes its name when it starts."""
        return self.name != ""

    def clone(self) -> Member:
        """Return a copy that shares nothing."""
        return Member(self.id, list(self.peer_urls), self.name, list(self.client_urls), self.is_learner)

    def __repr__(self) -> str:
        return f"Member({self.id:x}, {self.peer_urls}, {self.name!r}, {self.client_urls}, learner={self.is_learner})"

    def __hash__(self) -> int:
        return hash(self.id)


def _raft_attributes(member: Member) -> dict[str, object]:
    # Go writes a slice that was never set as null.
    fields: dict[str, object] = {"peerURLs": member.peer_urls or None}
    if member.is_learner:
        fields["isLearner"] = True
    return fields


def _attributes(member: Member) -> dict[str, object]:
    fields: dict[str, object] = {}
    if member.name:
        fields["name"] = member.name
    if member.client_urls:
        fields["clientURLs"] = member.client_urls
    return fields


def raft_attributes_json(member: Member) -> str:
    """Return `{"peerURLs":[...],"isLearner":true}`, the value of a member's raftAttributes in a snapshot."""
    return to_json(_raft_attributes(member))


def attributes_json(member: Member) -> str:
    """Return `{"name":...,"clientURLs":[...]}`, the value of a member's attributes in a snapshot."""
    return to_json(_attributes(member))


def member_json(member: Member) -> bytes:
    """Return the member's JSON, as stored in the `members` bucket and in a configuration change's context."""
    return to_json({"id": member.id, **_raft_attributes(member), **_attributes(member)}).encode()


def learner_json(member: Member, max_learners: int) -> bytes:
    """Return the context of the configuration change that adds a learner.

    It includes the learner limit, so that all Quorate members decide alike even if their --max-learners differs. etcd
    ignores that field.
    """
    return to_json({**json.loads(member_json(member)), "maxLearners": max_learners}).encode()


def learners_allowed(context: bytes, default: int) -> int:
    """Return the learner limit in such a context, or `default` if upstream etcd proposed the change."""
    limit = json.loads(context).get("maxLearners")
    return limit if isinstance(limit, int) else default


def promote_json(member_id: int) -> bytes:
    """Return the context of the configuration change that makes a voter of a learner."""
    return to_json({"id": member_id, "peerURLs": None, "isPromote": True}).encode()


def _strings(value: object) -> list[str]:
    if value is None:
        return []
    if not isinstance(value, list) or not all(isinstance(item, str) for item in value):
        raise MalformedError("not a list of strings")
    return list(value)


def decode_members(data: bytes) -> list[Member]:
    """Decode the response of GET /members on the peer port. Raises ValueError."""
    try:
        listed = json.loads(data)
    except RecursionError:
        listed = None
    if not isinstance(listed, list):
        raise MalformedError("unexpected JSON structure")
    return [member_from_fields(fields)[0] for fields in listed]


def member_from_fields(fields: object, member_id: int = 0) -> tuple[Member, bool]:
    """Return the member a decoded JSON object describes, and whether the object asks for a promotion.

    `member_id` counts when the object has no "id". ValueError when a field has the wrong type.
    """
    if not isinstance(fields, dict):
        raise MalformedError("a member must be a JSON object")
    found_id = fields.get("id", member_id)
    name = fields.get("name")
    if name is None:  # null leaves a Go field as it was
        name = ""
    if isinstance(found_id, bool) or not isinstance(found_id, int) or not 0 <= found_id < 1 << 64:
        raise MalformedError(f"bad member id {found_id!r}")
    if not isinstance(name, str):
        raise MalformedError(f"bad member name {name!r}")
    member = Member(
        found_id,
        _strings(fields.get("peerURLs")),
        name,
        _strings(fields.get("clientURLs")),
        fields.get("isLearner") is True,
    )
    return member, fields.get("isPromote") is True


def parse_member_json(data: bytes | str, member_id: int = 0) -> tuple[Member, bool]:
    """Return the member in a JSON text and whether the text asks for a promotion; ValueError when it is malformed."""
    return member_from_fields(json.loads(data), member_id)


def parse_urls(texts: list[str]) -> list[str]:
    """Return the URLs, checked, trimmed and sorted; ValueError with etcd's text when one is not acceptable."""
    if not texts:
        raise ValueError("no valid URLs given")
    return sorted(parse_url(text).text for text in texts)


def parse_initial_cluster(text: str) -> dict[str, list[str]]:
    """Return the peer URLs by member name of an --initial-cluster value, "name=url,name=url,..."; ValueError if bad."""
    urls: dict[str, list[str]] = {}
    for pair in text.split(","):
        if pair:
            name, _, url = pair.partition("=")
            urls.setdefault(name, []).append(url)
    return {name: parse_urls(values) for name, values in urls.items()}


def format_initial_cluster(urls: dict[str, list[str]]) -> str:
    """Return the --initial-cluster value for these peer URLs by name, sorted."""
    return ",".join(sorted(f"{name}={url}" for name, values in urls.items() for url in values))
