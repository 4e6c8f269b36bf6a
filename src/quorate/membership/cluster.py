"""This member's view of the cluster: members, removed IDs, the cluster ID and versions.

Membership is stored in the backend. Only Raft entries change it, identically on every member:

    bucket            key              value
    members           <hex id>         {"id":...,"peerURLs":[...],"isLearner":true,"name":...,"clientURLs":[...]}
    members_removed   <hex id>         removed
    cluster           clusterVersion   3.7.0
    cluster           downgrade        {"target-version":"3.6.0","enabled":true}

`validate` checks a configuration change when it is applied rather than when it is proposed, because another change may
come in between. Every member rejects an invalid change in the same way, and the proposer gets the error. `apply`
assumes that `validate` accepted the change. Changes are made while an entry is applied, so they are in the same
transaction as the consistent index. Without a backend nothing is stored. A restart uses that to replay changes that are
older than its database (`Cluster.from_membership`).

Invariants: an ID is never both a member and removed; a removed ID is never reused; peer URLs are unique.

Authorization, peer health, Raft's own configuration and requests to other members are in `server`.
Source: etcd's server/etcdserver/api/membership/cluster.go and server/storage/schema/membership.go.
"""

import json
from typing import Final

from quorate import errors
from quorate.base.gotext import to_json
from quorate.errors import CorruptError, LocalDamageError, RpcError
from quorate.interfaces import Log
from quorate.membership.member import (
    MalformedError,
    Member,
    compute_cluster_id,
    compute_member_id,
    hex_id,
    learners_allowed,
    member_json,
    parse_hex_id,
    parse_member_json,
)
from quorate.membership.v2store import Membership, encode_v2store
from quorate.membership.version import Downgrade, Version, check_not_downgraded, parse_version
from quorate.storage import schema
from quorate.storage.backend import Backend

# raftpb.ConfChangeType
ADD_NODE: Final = 0
REMOVE_NODE: Final = 1
UPDATE_NODE: Final = 2
ADD_LEARNER_NODE: Final = 3

_CALLER: Final = "membership/cluster.go"


class Cluster:
    """The members of one cluster. `cluster_id` and `local_id` are fixed by `set_id` once they are known."""

    def __init__(self, log: Log, max_learners: int = 1) -> None:
        self.cluster_id = 0
        self.local_id = 0
        self.members: dict[int, Member] = {}
        self.removed: set[int] = set()
        self.version: Version | None = None
        self.downgrade = Downgrade()
        self.max_learners = max_learners
        self._log = log
        self._backend: Backend | None = None

    @staticmethod
    def from_initial(log: Log, urls: dict[str, list[str]], token: str, max_learners: int = 1) -> Cluster:
        """Return a new cluster of these members, peer URLs by name; ValueError when two have the same id."""
        cluster = Cluster(log, max_learners)
        for name in sorted(urls):
            member = Member(compute_member_id(urls[name], token), urls[name], name)
            if member.id in cluster.members:
                raise ValueError(f"member exists with identical ID {member}")
            if member.id == 0:
                raise ValueError("cannot use 0 as member id")
            cluster.members[member.id] = member
        cluster.cluster_id = compute_cluster_id(list(cluster.members))
        return cluster

    @staticmethod
    def from_backend(log: Log, backend: Backend) -> Cluster:
        """Return the cluster that a database holds. Raises CorruptError."""
        cluster = Cluster(log)
        cluster.load(backend)
        return cluster

    @staticmethod
    def from_membership(log: Log, membership: Membership, max_learners: int = 1) -> Cluster:
        """Return a cluster without a backend, initialized from a snapshot's membership."""
        cluster = Cluster(log, max_learners)
        cluster._take(membership)
        return cluster

    def _take(self, membership: Membership) -> None:
        self.members = {member_id: member.clone() for member_id, member in membership.members.items()}
        self.removed = set(membership.removed)
        self.version = membership.version

    def set_id(self, local_id: int, cluster_id: int) -> None:
        """Fix this member's and the cluster's identity."""
        self.local_id = local_id
        self.cluster_id = cluster_id

    def membership(self) -> Membership:
        """Return members, removed ids and version as a snapshot stores them."""
        return Membership(self.members, self.removed, self.version)

    def snapshot_data(self) -> bytes:
        """Return the data of a raft snapshot of the present state."""
        return encode_v2store(self.membership())

    # Queries

    def member(self, member_id: int) -> Member | None:
        """Return a member by id."""
        return self.members.get(member_id)

    def member_list(self) -> list[Member]:
        """Return all members by ascending id."""
        return [self.members[member_id] for member_id in sorted(self.members)]

    def peer_urls(self) -> dict[int, list[str]]:
        """Return the peer URLs of all members, by ascending id."""
        return {member.id: member.peer_urls for member in self.member_list()}

    def members_json(self) -> bytes:
        """Return all members as JSON, in the form that is sent to peers."""
        return b"[" + b",".join([member_json(member) for member in self.member_list()]) + b"]\n"

    def voters(self) -> list[Member]:
        """Return the voting members by ascending id."""
        return [member for member in self.member_list() if not member.is_learner]

    def member_by_name(self, name: str) -> Member | None:
        """Return the member of this name; ValueError when two have it."""
        found = [member for member in self.member_list() if member.name == name]
        if len(found) > 1:
            raise ValueError("two member with same name found")
        return found[0] if found else None

    def has_seen(self, member_id: int) -> bool:
        """Return whether this ID is or was a member, which means that adding it succeeded."""
        return member_id in self.members or member_id in self.removed

    def is_local_learner(self) -> bool:
        """Return whether this member is a learner."""
        local = self.members.get(self.local_id)
        return local is not None and local.is_learner

    def ready_to_add_voter(self) -> bool:
        """Return whether the started voters would still form a quorum after adding a voter that has not started."""
        started = sum(member.started() for member in self.voters())
        size = len(self.voters()) + 1
        if started == 1 and size == 2:
            return True
        return self._enough_started("add", started, size)

    def ready_to_remove_voter(self, member_id: int) -> bool:
        """Return whether the started voters would still form a quorum after removing this one."""
        rest = [member for member in self.voters() if member.id != member_id]
        return self._enough_started("remove", sum(member.started() for member in rest), len(rest))

    def ready_to_promote(self) -> bool:
        """Return whether the started voters would form a quorum after promoting a started learner."""
        voters = self.voters()
        return self._enough_started("promote", sum(member.started() for member in voters) + 1, len(voters) + 1)

    def _enough_started(self, what: str, started: int, size: int) -> bool:
        quorum = size // 2 + 1
        if started >= quorum:
            return True
        fields: dict[str, object] = {"number-of-started-member": started, "quorum": quorum}
        fields.update(self._ids())
        self._log.warn(_CALLER, f"rejecting member {what}; started member will be less than quorum", **fields)
        return False

    # Changes, in the order of the log

    def validate(self, change_type: int, node_id: int, context: bytes) -> RpcError | None:
        """Return the error for an invalid configuration change, or None. Raises CorruptError if it is malformed."""
        if node_id in self.removed:
            return errors.MEMBER_NOT_FOUND
        known = self.members.get(node_id)
        if change_type == REMOVE_NODE:
            if known is None:
                return errors.MEMBER_NOT_FOUND
            # Raft needs at least one voter. This entry would crash upstream etcd, now and at every restart.
            return errors.MEMBER_NOT_ENOUGH_STARTED if self.voters() == [known] else None
        member, promote = self._context(change_type, node_id, context)
        if change_type == UPDATE_NODE:
            if known is None:
                return errors.MEMBER_NOT_FOUND
            return errors.PEER_URL_EXIST if self.urls_taken(member.peer_urls, node_id) else None
        if promote:
            if known is None:
                return errors.MEMBER_NOT_FOUND
            return None if known.is_learner else errors.MEMBER_NOT_LEARNER
        if known is not None:
            return errors.MEMBER_EXIST
        if self.urls_taken(member.peer_urls, 0):
            return errors.PEER_URL_EXIST
        if change_type == ADD_LEARNER_NODE and member.is_learner:
            learners = sum(one.is_learner for one in self.members.values()) + 1
            return errors.TOO_MANY_LEARNERS if learners > learners_allowed(context, self.max_learners) else None
        return None

    def apply(self, change_type: int, node_id: int, context: bytes) -> None:
        """Apply a configuration change that `validate` has accepted."""
        if change_type == REMOVE_NODE:
            self._remove(node_id)
            return
        member, promote = self._context(change_type, node_id, context)
        if change_type == UPDATE_NODE:
            self._update_peer_urls(node_id, member.peer_urls)
        elif promote:
            self._promote(node_id)
        else:
            self._add(member)

    def _context(self, change_type: int, node_id: int, context: bytes) -> tuple[Member, bool]:
        if change_type not in (ADD_NODE, UPDATE_NODE, ADD_LEARNER_NODE):
            raise CorruptError("raft log", -1, f"unknown ConfChange type {change_type}")
        try:
            member, promote = parse_member_json(context)
        except ValueError as error:
            raise CorruptError("raft log", -1, f"failed to unmarshal member: {error}") from error
        if member.id != node_id:
            raise CorruptError(
                "raft log", -1, f"got different member ID: entry {hex_id(node_id)}, context {hex_id(member.id)}"
            )
        return member, promote

    def urls_taken(self, urls: list[str], but: int) -> bool:
        """Return whether a member other than `but` has one of these peer URLs."""
        taken = {url for member in self.members.values() if member.id != but for url in member.peer_urls}
        return not taken.isdisjoint(urls)

    def _add(self, member: Member) -> None:
        self.members[member.id] = member
        self._save(member)
        self._log_change("added member", "added-peer", member, "peer-urls")

    def _remove(self, member_id: int) -> None:
        member = self.members.pop(member_id)
        self.removed.add(member_id)
        if self._backend is not None:
            key = schema.member_key(member_id)
            self._backend.delete(schema.MEMBERS, key)
            self._backend.put(schema.MEMBERS_REMOVED, key, schema.MEMBER_REMOVED)
        self._log_change("removed member", "removed-remote-peer", member)

    def _update_peer_urls(self, member_id: int, urls: list[str]) -> None:
        member = self.members[member_id]
        member.peer_urls = list(urls)
        self._save(member)
        self._log_change("updated member", "updated-remote-peer", member)

    def _promote(self, member_id: int) -> None:
        member = self.members[member_id]
        member.is_learner = False
        self._save(member)
        self._log.info(_CALLER, "promote member", **self._ids(), **{"promoted-member-id": hex_id(member_id)})

    def update_attributes(self, member_id: int, name: str, client_urls: list[str]) -> None:
        """Store the attributes that a member publishes. Raises CorruptError if the ID has never been a member."""
        member = self.members.get(member_id)
        if member is None:
            if member_id not in self.removed:
                raise CorruptError("raft log", -1, f"failed to update; member unknown: {hex_id(member_id)}")
            fields = {**self._ids(), "updated-peer-id": hex_id(member_id)}
            self._log.warn(_CALLER, "skipped attributes update of removed member", **fields)
            return
        member.name = name
        member.client_urls = list(client_urls)
        self._save(member)

    def set_version(self, version: Version) -> None:
        """Set the cluster version that the leader has decided. CorruptError when this server is too old for it."""
        fields = self._ids()
        if self.version is None:
            fields["cluster-version"] = version.cluster()
            self._log.info(_CALLER, "set initial cluster version", **fields)
        else:
            fields.update({"from": self.version.cluster(), "to": version.cluster()})
            self._log.info(_CALLER, "updated cluster version", **fields)
        self.version = version
        if self._backend is not None:
            self._backend.put(schema.CLUSTER, schema.CLUSTER_VERSION, str(version).encode())
        try:
            check_not_downgraded(version)
        except ValueError as error:
            raise CorruptError("raft log", -1, str(error)) from error

    def set_downgrade(self, downgrade: Downgrade) -> None:
        """Begin or end the cluster's downgrade job."""
        self.downgrade = downgrade
        if self._backend is not None:
            value = to_json({"target-version": downgrade.target_version, "enabled": downgrade.enabled})
            self._backend.put(schema.CLUSTER, schema.DOWNGRADE, value.encode())

    # The backend

    def attach(self, backend: Backend) -> None:
        """Store every change in this backend from now on; reads nothing."""
        self._backend = backend

    def load(self, backend: Backend) -> None:
        """Attach a backend, and load members, removed IDs, version and downgrade job from it. Raises CorruptError."""
        self._backend = backend
        bucket = schema.MEMBERS
        try:
            self.members = {}
            for key, value in backend.range(bucket, b"", b"\xff"):
                member = parse_member_json(value, parse_hex_id(key.decode()))[0]
                self.members[member.id] = member
            bucket = schema.MEMBERS_REMOVED
            self.removed = {parse_hex_id(key.decode()) for key, _ in backend.range(bucket, b"", b"\xff")}
            bucket = schema.CLUSTER
            version = backend.get(bucket, schema.CLUSTER_VERSION)
            self.version = None if version is None else parse_version(version.decode())
            self.downgrade = _parse_downgrade(backend.get(bucket, schema.DOWNGRADE))
        except ValueError as error:
            raise LocalDamageError("db", -1, f"bucket {bucket.decode()}: {error}") from error
        try:
            check_not_downgraded(self.version)
        except ValueError as error:  # the files are intact, and a newer server can use them
            raise CorruptError("db", -1, f"bucket cluster: {error}") from error

    def replace(self, membership: Membership, backend: Backend) -> None:
        """Replace the membership, in memory and in the backend."""
        self._take(membership)
        self.save_all(backend)

    def save_all(self, backend: Backend) -> None:
        """Attach a backend and overwrite its membership, for a database that has none yet."""
        self._backend = backend
        for bucket in (schema.MEMBERS, schema.MEMBERS_REMOVED):
            for key, _ in backend.range(bucket, b"", b"\xff"):
                backend.delete(bucket, key)
        for member in self.member_list():
            self._save(member)
        for member_id in sorted(self.removed):
            backend.put(schema.MEMBERS_REMOVED, schema.member_key(member_id), schema.MEMBER_REMOVED)
        if self.version is not None:
            backend.put(schema.CLUSTER, schema.CLUSTER_VERSION, str(self.version).encode())

    def _save(self, member: Member) -> None:
        if self._backend is not None:
            self._backend.put(schema.MEMBERS, schema.member_key(member.id), member_json(member))

    # Logging

    def _ids(self) -> dict[str, object]:
        return {"cluster-id": hex_id(self.cluster_id), "local-member-id": hex_id(self.local_id)}

    def _log_change(self, text: str, which: str, member: Member, urls: str = "urls") -> None:
        fields = self._ids()
        fields[f"{which}-id"] = hex_id(member.id)
        fields[f"{which}-{urls}"] = member.peer_urls
        fields[f"{which}-is-learner"] = member.is_learner
        self._log.info(_CALLER, text, **fields)


def _parse_downgrade(value: bytes | None) -> Downgrade:
    if value is None:
        return Downgrade()
    fields = json.loads(value)
    if not isinstance(fields, dict):
        raise MalformedError("downgrade is not an object")
    target, enabled = fields.get("target-version", ""), fields.get("enabled") is True
    if not isinstance(target, str):
        raise MalformedError("downgrade has no target version")
    if enabled:
        parse_version(target)
    return Downgrade(enabled, target)
