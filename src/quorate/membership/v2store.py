"""The JSON in a .snap file, which holds the membership in the format of etcd's v2 store.

etcd 3.5 and older read the members, removed IDs and cluster version from it at startup, so every snapshot that Quorate
writes includes them. Like etcd 3.6 and newer, Quorate writes the full state of a new v2 store in which the membership
has just been created: a tree of nodes, the history of their creation, and the store's counters.

    /0/members/<hex id>/raftAttributes    {"peerURLs":[...],"isLearner":true}   mandatory
    /0/members/<hex id>/attributes        {"name":...,"clientURLs":[...]}       absent before the member has published
    /0/removed_members/<hex id>           ""
    /0/version                            "3.7.0"

A node with "Children": null is a value, one with an object is a directory. Readers need only "Path", "Children" and
"Value". `Events` has exactly `Capacity` elements, nulls included, because 3.5 indexes it.

`encode_v2store` and `decode_v2store` are inverses for members, removed IDs and version. The decoder validates its input
and raises ValueError. Keys that clients wrote through the v2 API (etcd 3.5 and older) are not read. Only their
top-level names are reported; see `server.boot.v2_keys`.
Source: etcd's server/etcdserver/api/membership/storev2.go and server/etcdserver/api/v2store.
"""

import json
from dataclasses import dataclass, field
from typing import Final

from quorate.base.gotext import to_json
from quorate.membership.member import (
    MalformedError,
    Member,
    attributes_json,
    hex_id,
    member_from_fields,
    parse_hex_id,
    raft_attributes_json,
)
from quorate.membership.version import Version, parse_version

_CAPACITY: Final = 1000
_NEVER: Final = "0001-01-01T00:00:00Z"

Json = dict[str, object]


@dataclass
class Membership:
    """The membership stored in a snapshot."""

    members: dict[int, Member]
    removed: set[int]
    version: Version | None
    user_keys: list[str] = field(default_factory=list)
    """The top-level keys, users and roles that clients have written through the v2 API."""


def _node(path: str, index: int, value: str, children: Json | None) -> Json:
    return {
        "Path": path,
        "CreatedIndex": index,
        "ModifiedIndex": index,
        "ExpireTime": _NEVER,
        "Value": value,
        "Children": children,
    }


def _sort_children(node: object) -> None:
    # Go writes a map's keys in order.
    assert isinstance(node, dict)
    children = node["Children"]
    if children is not None:
        node["Children"] = dict(sorted(children.items()))
        for child in children.values():
            _sort_children(child)


class _Writer:
    """A v2 store under construction: the tree, the history, and the index that counts changes."""

    def __init__(self) -> None:
        self.root_children: Json = {"0": _node("/0", 0, "", {}), "1": _node("/1", 0, "", {})}
        self.index = 0
        self.events: list[object] = []
        self.creates = 0
        self.sets = 0

    def add(self, path: str, value: str, action: str) -> None:
        """Create a value node and the directories above it."""
        self.index += 1
        children = self.root_children
        walked = ""
        parts = path.split("/")[1:]
        for name in parts[:-1]:
            walked += "/" + name
            if name not in children:
                children[name] = _node(walked, self.index, "", {})
            directory = children[name]
            assert isinstance(directory, dict), walked
            children = directory["Children"]
        children[parts[-1]] = _node(path, self.index, value, None)
        node = {"key": path, "value": value, "modifiedIndex": self.index, "createdIndex": self.index}
        self.events.append({"action": action, "node": node})
        if action == "create":
            self.creates += 1
        else:
            self.sets += 1

    def finish(self) -> bytes:
        recent = self.events[-_CAPACITY:]
        queue: Json = {
            "Events": recent + [None] * (_CAPACITY - len(recent)),
            "Size": len(recent),
            "Front": 0,
            "Back": len(recent) % _CAPACITY,
            "Capacity": _CAPACITY,
        }
        first = self.index - len(recent) + 1 if recent else 0
        stats: Json = {
            "getsSuccess": 0, "getsFail": 1, "setsSuccess": self.sets, "setsFail": 0, "deleteSuccess": 0,
            "deleteFail": 0, "updateSuccess": 0, "updateFail": 0, "createSuccess": self.creates, "createFail": 0,
            "compareAndSwapSuccess": 0, "compareAndSwapFail": 0, "compareAndDeleteSuccess": 0,
            "compareAndDeleteFail": 0, "expireCount": 0, "watchers": 0,
        }  # fmt: skip
        root = _node("/", 0, "", self.root_children)
        _sort_children(root)
        store: Json = {
            "Root": root,
            "WatcherHub": {"EventHistory": {"Queue": queue, "StartIndex": first, "LastIndex": self.index}},
            "CurrentIndex": self.index,
            "Stats": stats,
            "CurrentVersion": 2,
        }
        return to_json(store).encode()


def encode_v2store(membership: Membership) -> bytes:
    """Return the snapshot data for a membership."""
    writer = _Writer()
    for member_id in sorted(membership.members):
        member = membership.members[member_id]
        path = "/0/members/" + hex_id(member_id)
        writer.add(path + "/raftAttributes", raft_attributes_json(member), "create")
        if member.name or member.client_urls:
            writer.add(path + "/attributes", attributes_json(member), "set")
    for member_id in sorted(membership.removed):
        writer.add("/0/removed_members/" + hex_id(member_id), "", "create")
    if membership.version is not None:
        writer.add("/0/version", str(membership.version), "set")
    return writer.finish()


def _children(node: object, what: str) -> Json:
    if not isinstance(node, dict):
        raise MalformedError(f"v2 store: {what} is not a node")
    children = node.get("Children")
    if children is None:
        return {}
    if not isinstance(children, dict):
        raise MalformedError(f"v2 store: the children of {what} are not an object")
    return children


def _value(node: object, what: str) -> str:
    value = node.get("Value", "") if isinstance(node, dict) else None
    if not isinstance(value, str):
        raise MalformedError(f"v2 store: {what} has no text value")
    return value


def _decode_member(name: str, node: object) -> Member:
    member_id = parse_hex_id(name)
    fields: Json = {}
    parts = _children(node, name)
    if "raftAttributes" not in parts:
        raise MalformedError(f"v2 store: member {name}: raftAttributes key doesn't exist")
    for key, part in parts.items():
        if key not in ("raftAttributes", "attributes"):
            raise MalformedError(f"v2 store: member {name}: unknown key {key!r}")
        decoded = json.loads(_value(part, key))
        if not isinstance(decoded, dict):
            raise MalformedError(f"v2 store: member {name}: {key} is not an object")
        fields.update(decoded)
    fields["id"] = member_id
    return member_from_fields(fields)[0]


def _user_keys(root: Json) -> list[str]:
    found = []
    for name, node in root.items():
        children = _children(node, "/" + name)
        if name == "2":  # its directories "users" and "roles" remain when they are emptied
            for kind, child in children.items():
                found += [f"{kind.removesuffix('s')} {each}" for each in _children(child, "/2")]
        elif name != "0":
            found += ["/" + each for each in children]
    return sorted(found)


def decode_v2store(data: bytes) -> Membership:
    """Return the membership in snapshot data from etcd 3.4 or newer. Raises ValueError if the data is malformed."""
    try:
        store = json.loads(data)
    except (ValueError, RecursionError) as error:
        raise MalformedError(f"v2 store: {error}") from error
    if not isinstance(store, dict):
        raise MalformedError("v2 store: not an object")
    root = _children(store.get("Root", {}), "/")
    zero = _children(root.get("0", {}), "/0")
    members: dict[int, Member] = {}
    for name, node in _children(zero.get("members", {}), "/0/members").items():
        member = _decode_member(name, node)
        members[member.id] = member
    removed = {parse_hex_id(name) for name in _children(zero.get("removed_members", {}), "/0/removed_members")}
    version = parse_version(_value(zero["version"], "/0/version")) if "version" in zero else None
    return Membership(members, removed, version, _user_keys(root))
