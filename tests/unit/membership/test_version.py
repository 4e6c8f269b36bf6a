"""Versions are parsed and ordered according to semver, and the cluster version follows etcd's rules."""

import pytest

from quorate.membership.version import (
    MIN_CLUSTER_VERSION,
    SERVER_VERSION,
    V3_5,
    V3_6,
    V3_7,
    Downgrade,
    Version,
    check_not_downgraded,
    decide_cluster_version,
    is_valid_cluster_change,
    parse_downgrade_target,
    parse_version,
    storage_steps,
)
from quorate.version import ETCD_VERSION

OFF = Downgrade()


@pytest.mark.parametrize("text", ["3.6.14", "0.0.0", "3.7.0-rc.1"])
def test_version_string_round_trips(text):
    assert str(parse_version(text)) == text


def test_semver_build_metadata_is_dropped():
    assert str(parse_version("3.6.0+git")) == "3.6.0"


@pytest.mark.parametrize("text", ["", "3", "3.6", "3.6.0.1", "a.b.c", "3.-6.0", "3. 6.0", "3.٦.0", "3.6_0.0"])
def test_malformed_versions_are_refused(text):
    with pytest.raises(ValueError):
        parse_version(text)


def test_versions_are_ordered_by_semver():
    texts = ["2.9.9", "3.0.0", "3.6.0-alpha.0", "3.6.0-rc.1", "3.6.0", "3.6.1", "3.10.0", "4.0.0"]
    versions = [parse_version(text) for text in texts]
    assert sorted(set(versions)) == versions
    assert V3_6.cluster() == "3.6"


def test_server_reports_etcd_version_and_minimum_cluster_version():
    assert str(SERVER_VERSION) == ETCD_VERSION
    assert str(MIN_CLUSTER_VERSION) == "3.0.0"


@pytest.mark.parametrize("text", ["3.5", "3.5.0", "3.5.9"])
def test_downgrade_targets_have_no_patch_version(text):
    assert parse_downgrade_target(text) == V3_5


@pytest.mark.parametrize("text", ["", "x", "3", "3.5.0.0"])
def test_malformed_downgrade_targets_are_rejected(text):
    with pytest.raises(ValueError):
        parse_downgrade_target(text)


def test_first_cluster_version_is_the_lowest_server_version():
    assert decide_cluster_version(None, [SERVER_VERSION, Version(3, 4, 33)], OFF) == Version(3, 4)
    assert decide_cluster_version(None, [SERVER_VERSION, None], OFF) == MIN_CLUSTER_VERSION
    assert decide_cluster_version(None, [], OFF) == MIN_CLUSTER_VERSION


def test_cluster_version_only_rises():
    v3_4 = Version(3, 4)
    assert decide_cluster_version(v3_4, [SERVER_VERSION, None], OFF) is None
    assert decide_cluster_version(v3_4, [SERVER_VERSION, Version(3, 4, 1)], OFF) is None
    assert decide_cluster_version(V3_5, [SERVER_VERSION, Version(3, 4, 1)], OFF) is None
    assert decide_cluster_version(V3_6, [Version(3, 5, 1)], OFF) is None
    assert decide_cluster_version(MIN_CLUSTER_VERSION, [SERVER_VERSION, Version(3, 4, 1)], OFF) == v3_4


def test_cluster_version_jumps_to_server_version_once_no_older_member_remains():
    assert decide_cluster_version(None, [SERVER_VERSION], OFF) == V3_7
    assert decide_cluster_version(V3_5, [SERVER_VERSION, Version(3, 5, 1)], OFF) is None
    assert decide_cluster_version(V3_5, [SERVER_VERSION, Version(3, 6, 17)], OFF) == V3_6
    assert decide_cluster_version(V3_5, [SERVER_VERSION], OFF) == V3_7
    assert decide_cluster_version(V3_7, [SERVER_VERSION], OFF) is None


def test_downgrade_lowers_cluster_version_by_one_minor_version():
    job = Downgrade(True, "3.6.0")
    assert decide_cluster_version(V3_7, [SERVER_VERSION], job) == V3_6
    assert decide_cluster_version(V3_6, [SERVER_VERSION], job) is None
    assert decide_cluster_version(V3_6, [SERVER_VERSION, Version(3, 6, 17)], job) is None
    with pytest.raises(ValueError, match="invalid downgrade target"):
        decide_cluster_version(V3_7, [SERVER_VERSION], Downgrade(True, "3.5.0"))
    with pytest.raises(ValueError, match="invalid downgrade target"):
        decide_cluster_version(V3_6, [SERVER_VERSION], Downgrade(True, "3.5.0"))


def test_cluster_version_may_rise_or_drop_by_one_minor_version():
    assert is_valid_cluster_change(V3_6, V3_5)
    assert is_valid_cluster_change(MIN_CLUSTER_VERSION, V3_6)
    assert not is_valid_cluster_change(V3_6, Version(3, 4))
    assert not is_valid_cluster_change(V3_6, V3_6)


def test_a_server_refuses_a_newer_cluster():
    check_not_downgraded(None)
    check_not_downgraded(V3_7)
    with pytest.raises(ValueError, match="lower than determined cluster version"):
        check_not_downgraded(Version(3, 8))


def test_storage_is_migrated_one_minor_version_at_a_time():
    assert storage_steps(V3_5, V3_7) == [V3_6, V3_7]
    assert storage_steps(V3_7, V3_5) == [V3_6, V3_5]
    assert storage_steps(V3_7, SERVER_VERSION) == []
    for current, target in ((V3_7, Version(3, 8)), (Version(3, 8), V3_7)):
        with pytest.raises(ValueError, match=r'^version "3\.8\.0" is not supported$'):
            storage_steps(current, target)
    with pytest.raises(ValueError, match="changing major storage version is not supported"):
        storage_steps(V3_7, Version(4, 0))
