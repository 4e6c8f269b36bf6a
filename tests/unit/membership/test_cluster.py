"""Adding, updating and removing members returns etcd's errors and saves the membership in the backend."""

import pytest

from quorate import errors
from quorate.errors import CorruptError, LocalDamageError
from quorate.interfaces import NullLog
from quorate.membership.cluster import ADD_LEARNER_NODE, ADD_NODE, REMOVE_NODE, UPDATE_NODE, Cluster
from quorate.membership.member import Member, member_json, promote_json
from quorate.membership.v2store import decode_v2store
from quorate.membership.version import V3_6, Downgrade, Version

URLS = {"m1": ["http://127.0.0.1:24721"], "m2": ["http://127.0.0.1:24722"], "m3": ["http://127.0.0.1:24723"]}


class Buckets:
    """A fake backend that keeps its buckets in a dictionary."""

    def __init__(self):
        self.data = {b"members": {}, b"members_removed": {}, b"cluster": {}}

    def get(self, bucket, key):
        return self.data[bucket].get(key)

    def put(self, bucket, key, value):
        self.data[bucket][key] = value

    def delete(self, bucket, key):
        self.data[bucket].pop(key, None)

    def range(self, bucket, start, end, limit=0):
        return [(key, value) for key, value in sorted(self.data[bucket].items()) if start <= key < end]


def initial(urls=URLS):
    cluster = Cluster.from_initial(NullLog(), urls, "t3")
    cluster.set_id(min(cluster.members), cluster.cluster_id)
    return cluster


def started(count):
    cluster = initial(dict(list(URLS.items())[:count]))
    for member in cluster.member_list():
        cluster.update_attributes(member.id, member.name, ["http://c:1"])
    return cluster


def change(cluster, change_type, member_id, context=b""):
    """Validate a membership change and apply it if it is valid, as the server does for a Raft entry."""
    error = cluster.validate(change_type, member_id, context)
    if error is None:
        cluster.apply(change_type, member_id, context)
    return error


def add(cluster, member_id, url, learner=False):
    context = member_json(Member(member_id, [url], is_learner=learner))
    return change(cluster, ADD_LEARNER_NODE if learner else ADD_NODE, member_id, context)


def test_new_cluster_computes_the_same_ids_as_etcd():
    cluster = initial()
    assert [f"{one.id:x}" for one in cluster.member_list()] == [
        "ab17e40639356bac", "be70458209cb78ed", "c983158db3523388",
    ]  # fmt: skip
    assert f"{cluster.cluster_id:x}" == "23be64a615dcdc1a"
    assert sorted(one.peer_urls[0] for one in cluster.member_list()) == [urls[0] for urls in URLS.values()]
    assert cluster.member_by_name("m2").peer_urls == URLS["m2"]


def test_two_members_with_the_same_urls_are_refused():
    with pytest.raises(ValueError, match="identical ID"):
        Cluster.from_initial(NullLog(), {"a": ["http://x:1"], "b": ["http://x:1"]}, "t")


def test_lookup_by_duplicate_member_name_fails():
    cluster = initial()
    for member in cluster.member_list():
        member.name = "same"
    with pytest.raises(ValueError, match="same name"):
        cluster.member_by_name("same")


def test_add_rejects_duplicate_id_duplicate_url_and_removed_id():
    cluster = initial()
    assert add(cluster, 7, "http://new:1") is None
    assert cluster.member(7) == Member(7, ["http://new:1"])
    assert add(cluster, 7, "http://other:1") is errors.MEMBER_EXIST
    assert add(cluster, 8, "http://new:1") is errors.PEER_URL_EXIST
    assert change(cluster, REMOVE_NODE, 7) is None
    assert cluster.member(7) is None
    assert add(cluster, 7, "http://new:1") is errors.MEMBER_NOT_FOUND
    assert add(cluster, 8, "http://new:1") is None


def test_number_of_learners_is_limited():
    cluster = initial()
    assert add(cluster, 7, "http://l1:1", learner=True) is None
    assert add(cluster, 8, "http://l2:1", learner=True) is errors.TOO_MANY_LEARNERS
    assert len(cluster.voters()) == 3
    cluster.max_learners = 2
    assert add(cluster, 8, "http://l2:1", learner=True) is None


def test_only_an_existing_learner_can_be_promoted():
    cluster = initial()
    voter = cluster.member_list()[0].id
    assert change(cluster, ADD_NODE, 7, promote_json(7)) is errors.MEMBER_NOT_FOUND
    assert change(cluster, ADD_NODE, voter, promote_json(voter)) is errors.MEMBER_NOT_LEARNER
    add(cluster, 7, "http://l1:1", learner=True)
    cluster.local_id = 7
    assert cluster.is_local_learner()
    assert change(cluster, ADD_NODE, 7, promote_json(7)) is None
    assert not cluster.is_local_learner()


def test_update_rejects_unknown_member_and_duplicate_peer_url():
    cluster = initial()
    first, second = cluster.member_list()[:2]
    taken = member_json(Member(first.id, second.peer_urls))
    own = member_json(Member(first.id, [*first.peer_urls, "http://new:1"]))
    assert change(cluster, UPDATE_NODE, 7, member_json(Member(7, ["http://new:1"]))) is errors.MEMBER_NOT_FOUND
    assert change(cluster, UPDATE_NODE, first.id, taken) is errors.PEER_URL_EXIST
    assert change(cluster, UPDATE_NODE, first.id, own) is None
    assert cluster.member(first.id).peer_urls[-1] == "http://new:1"
    assert cluster.member(first.id).name == first.name


def test_removing_an_unknown_member_fails():
    cluster = initial()
    assert change(cluster, REMOVE_NODE, 7) is errors.MEMBER_NOT_FOUND


def test_last_voter_cannot_be_removed():
    cluster = started(2)
    first, last = cluster.members
    assert change(cluster, REMOVE_NODE, first) is None
    assert add(cluster, 7, "http://7:1", learner=True) is None
    assert change(cluster, REMOVE_NODE, last) is errors.MEMBER_NOT_ENOUGH_STARTED
    assert change(cluster, REMOVE_NODE, 7) is None


@pytest.mark.parametrize(
    ("change_type", "context"),
    [(ADD_NODE, b"{"), (UPDATE_NODE, b"7"), (9, b'{"id":7}'), (ADD_NODE, b'{"id":8,"peerURLs":["http://x:1"]}')],
)
def test_malformed_membership_change_is_fatal(change_type, context):
    with pytest.raises(CorruptError):
        initial().validate(change_type, 7, context)


def test_attribute_update_is_ignored_for_removed_member_and_fatal_for_unknown_member():
    cluster = initial()
    add(cluster, 7, "http://new:1")
    cluster.apply(REMOVE_NODE, 7, b"")
    cluster.update_attributes(7, "gone", [])
    assert cluster.member(7) is None
    with pytest.raises(CorruptError, match="member unknown: 8"):
        cluster.update_attributes(8, "who", [])


def test_strict_reconfig_check_in_a_one_member_cluster():
    one = started(1)
    assert one.ready_to_add_voter()
    assert not one.ready_to_remove_voter(one.member_list()[0].id)
    add(one, 7, "http://new:1")
    assert not one.ready_to_add_voter()
    assert one.ready_to_remove_voter(7)
    assert not one.ready_to_remove_voter(one.member_list()[-1].id)
    assert one.ready_to_promote()
    fresh = Cluster(NullLog())
    assert not fresh.ready_to_add_voter()


def test_strict_reconfig_check_counts_only_started_members():
    three = started(3)
    ids = [member.id for member in three.member_list()]
    assert three.ready_to_add_voter()
    assert all(three.ready_to_remove_voter(one) for one in ids)
    three.update_attributes(ids[0], "", [])
    assert not three.ready_to_add_voter()
    assert three.ready_to_remove_voter(ids[0])
    assert three.ready_to_remove_voter(ids[1]) is False


def test_membership_version_and_downgrade_are_persisted():
    backend = Buckets()
    cluster = initial()
    cluster.save_all(backend)
    add(cluster, 7, "http://new:1")
    add(cluster, 8, "http://l:1", learner=True)
    cluster.update_attributes(8, "l", ["http://c:1"])
    cluster.apply(ADD_NODE, 8, promote_json(8))
    cluster.apply(REMOVE_NODE, 7, b"")
    cluster.set_version(V3_6)
    cluster.set_downgrade(Downgrade(True, "3.5.0"))
    assert backend.data[b"members"][b"8"] == (
        b'{"id":8,"peerURLs":["http://l:1"],"name":"l","clientURLs":["http://c:1"]}'
    )
    assert backend.data[b"members_removed"] == {b"7": b"removed"}
    assert backend.data[b"cluster"] == {
        b"clusterVersion": b"3.6.0",
        b"downgrade": b'{"target-version":"3.5.0","enabled":true}',
    }
    again = Cluster(NullLog())
    again.load(backend)
    assert (again.members, again.removed, again.version) == (cluster.members, {7}, V3_6)
    assert (again.downgrade.enabled, again.downgrade.target_version) == (True, "3.5.0")


def test_save_all_replaces_the_stored_membership():
    backend = Buckets()
    backend.put(b"members", b"99", b"{}")
    backend.put(b"members_removed", b"98", b"removed")
    cluster = initial()
    cluster.save_all(backend)
    assert set(backend.data[b"members"]) == {f"{one:x}".encode() for one in cluster.members}
    assert backend.data[b"members_removed"] == {}


@pytest.mark.parametrize(
    ("bucket", "key", "value"),
    [
        (b"members", b"zz", b"{}"),
        (b"members", b"7", b"{"),
        (b"members", b"7", b'{"id":"x"}'),
        (b"members_removed", b"", b"removed"),
        (b"cluster", b"clusterVersion", b"three"),
        (b"cluster", b"downgrade", b"[]"),
        (b"cluster", b"downgrade", b'{"enabled":true}'),
        (b"cluster", b"downgrade", b'{"target-version":7}'),
    ],
)
def test_corrupt_membership_buckets_are_fatal(bucket, key, value):
    backend = Buckets()
    backend.put(bucket, key, value)
    with pytest.raises(LocalDamageError, match=bucket.decode()):
        Cluster(NullLog()).load(backend)


def test_database_of_a_newer_cluster_version_is_refused_but_not_damaged():
    backend = Buckets()
    backend.put(b"cluster", b"clusterVersion", b"3.8.0")
    with pytest.raises(CorruptError, match="bucket cluster: invalid downgrade") as refusal:
        Cluster(NullLog()).load(backend)
    assert not isinstance(refusal.value, LocalDamageError)


def test_a_newer_cluster_version_stops_the_member():
    with pytest.raises(CorruptError, match="invalid downgrade"):
        initial().set_version(Version(3, 8))


def test_membership_from_snapshot_data_is_an_independent_copy():
    cluster = initial()
    add(cluster, 7, "http://l:1", learner=True)
    cluster.apply(REMOVE_NODE, cluster.member_list()[1].id, b"")
    cluster.set_version(V3_6)
    shadow = Cluster.from_membership(NullLog(), decode_v2store(cluster.snapshot_data()))
    assert (shadow.members, shadow.removed, shadow.version) == (cluster.members, cluster.removed, V3_6)
    assert add(shadow, 9, "http://x:1", learner=True) is errors.TOO_MANY_LEARNERS
    shadow.apply(REMOVE_NODE, 7, b"")
    assert cluster.member(7) is not None
