"""Follows docs/deploy/migrating.md and rollback.md on the one-machine cluster, and checks their sample output."""

import pytest

from tests.e2e.deploy.page import commands
from tests.e2e.docs.lab import READ, healthy_count, start
from tests.e2e.docs.samples import assert_sample
from tests.support.oracle import upstream_release

pytestmark = [pytest.mark.process, pytest.mark.tier("ci")]

MIGRATING = "deploy/migrating.md"
ROLLBACK = "deploy/rollback.md"
CHECK = "Check first"
PROGRESS = "See which members are migrated"
EARLY_DATA = "Data from Quorate 0.2.0 or earlier", ROLLBACK


def start_upstream(lab, release):
    (link,) = commands("Rehearse on one machine", MIGRATING)
    lab.run(f"UPSTREAM={upstream_release(release, 'etcd')}\n{link}")
    start(lab)


def versions(lab):
    """Return the minor versions that the members run."""
    return {line.split(", ")[2][:3] for line in lab.run("etcdctl endpoint status").splitlines()}


def check_first(lab):
    """Return the output of each step."""
    doctor, v2_keys, save = commands(CHECK, MIGRATING)
    return [lab.doctor(doctor), lab.run_on_each(v2_keys)[0], lab.run(save)]


def migrate(lab, *, check_samples):
    for index, output in enumerate(check_first(lab)):
        if check_samples:
            assert_sample(output, CHECK, MIGRATING, index)
    replace, check, after = commands("Migrate", MIGRATING)
    outputs = [lab.run(step) for step in (replace, check)]
    assert healthy_count(outputs[-1]) == 3
    if check_samples:
        (doctor,) = commands(PROGRESS, MIGRATING)
        assert_sample(lab.doctor(doctor), PROGRESS, MIGRATING)
    for member in ("etcd2", "etcd3"):
        assert healthy_count(lab.run(replace + check, member)) == 3
    outputs.append(lab.doctor(after))
    if check_samples:
        for index, output in enumerate(outputs):
            assert_sample(output, "Migrate", MIGRATING, index)


def roll_back(lab):
    steps = commands("Roll back", ROLLBACK)
    for output in lab.run_on_each("".join(steps)):
        assert healthy_count(output) == 3
        for index in range(len(steps)):
            assert_sample(output, "Roll back", ROLLBACK, index)


@pytest.mark.parametrize("release", ["3.7", "3.6", pytest.param("3.5", marks=pytest.mark.tier("release"))])
def test_cluster_migrates_from_etcd_to_quorate_and_rolls_back(unstarted, release):
    lab = unstarted
    start_upstream(lab, release)
    migrate(lab, check_samples=release == "3.6")
    assert versions(lab) == {"3.7"}
    prevent, repair = commands(*EARLY_DATA)
    if release == "3.7":
        for output in lab.run_on_each(prevent):
            assert_sample(output, *EARLY_DATA)
    else:
        assert_sample(lab.run("".join(commands("Roll back to 3.6", ROLLBACK))), "Roll back to 3.6", ROLLBACK)
    if release == "3.5":
        via_3_6, downgrade, to_3_5 = commands("Roll back to 3.5", ROLLBACK)
        lab.run_on_each(f"UPSTREAM={upstream_release('3.6', 'etcd')}\n{via_3_6}")
        roll_back(lab)
        lab.run(downgrade)
        lab.run_on_each(to_3_5)
    roll_back(lab)
    if release == "3.7":
        lab.run(repair)
    assert versions(lab) == {release}
    assert lab.run(READ) == "yes\n"


@pytest.mark.tier("release")
def test_cluster_migrates_from_etcd_3_4_to_quorate(unstarted):
    lab = unstarted
    start_upstream(lab, "3.4")
    assert "warning: old-version" in check_first(lab)[0]
    replace, restart, check = commands("Migrate from 3.4", MIGRATING)
    lab.run_on_each(replace)
    lab.run_on_each(restart)
    assert healthy_count(lab.run(check)) == 3
    assert versions(lab) == {"3.7"}
    assert lab.run(READ) == "yes\n"
