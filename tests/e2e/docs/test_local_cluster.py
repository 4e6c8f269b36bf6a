"""Follows docs/start/local-cluster.md from the first start to a working backup."""

import pytest

from tests.e2e.deploy.page import commands
from tests.e2e.docs.lab import ENABLE_AUTH, HEALTH, START
from tests.e2e.docs.samples import assert_sample
from tests.support.waiting import until

pytestmark = [pytest.mark.process, pytest.mark.long]

PAGE = "start/local-cluster.md"


def test_local_cluster_backs_up_to_the_archive_that_its_shell_names(unstarted):
    turn_on, listing = commands("Turn on backups", PAGE)
    lab = unstarted
    lab.run(START)
    assert_sample(lab.run(HEALTH), "Three members on one machine", PAGE)
    assert lab.run('ARCHIVE=mine; on etcd2; echo "$ARCHIVE"') == "mine\n"
    assert "unknown member 'etcd22'" in lab.run("on etcd22; stop_member; on etcd1; member_is_running")
    lab.run(ENABLE_AUTH)
    lab.run("quorate backup keygen backup.key")  # as after an interrupted first attempt
    assert "quorate is not on PATH" in lab.attempt("PATH=/nonexistent; . ./operator.sh")[1]
    assert lab.run(f'{turn_on}echo "$ARCHIVE"').endswith(f"\n{lab.directory}/archive\n")
    until(lambda: "\nrestorable" in lab.attempt(listing)[1], 90)
    assert_sample(lab.run(listing), "Turn on backups", PAGE)
