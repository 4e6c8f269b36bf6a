"""Replace all pods with the commands of the manual, while cluster DNS returns their old addresses."""

import itertools
import os
import time
from datetime import datetime
from pathlib import Path

import dns.resolver
import pytest

from tests.cluster.helm.clients import Clients
from tests.cluster.helm.pods import MIN_READY_S
from tests.cluster.helm.release import FAST, UPGRADE, manual, printed_commands
from tests.cluster.images import NEXT_TAG, TAG, released_checkout, released_tag
from tests.support.waiting import until

UPGRADES = int(os.environ.get("QUORATE_UPGRADES", "1"))


def prepare_worst_case(release):
    """Let the leader stop last, while DNS has just cached the addresses that the other two members will lose."""

    def cached_just_now():
        ttls = [dns.resolver.resolve(release.host(pod), lifetime=30).rrset.ttl for pod in ("etcd-1", "etcd-2")]
        if min(ttls) >= 25:
            return True
        time.sleep(max(ttls) + 1)
        return False

    release.wait_until_available()
    release.move_leader("etcd-0")
    until(cached_just_now, 120, "Cluster DNS does not cache addresses for 30 s.")


def roll(release, clients, procedure, script, image):
    """Run a rolling update to an image, and check that it keeps the members, their data and the quorum."""
    with clients.procedure(procedure) as result:
        release.run(script, TAG=NEXT_TAG, OLD_TAG=released_tag())
    members = clients.check()
    assert release.pods.images() == {f"localhost/{image}"}
    if release.kind == "quorate":
        assert result.member_pause_s <= 2
    # On a busy machine, DNS can catch up with an unsafe rollout by chance.
    for earlier, later in itertools.pairwise(reversed(release.pods.current.values())):
        waited = datetime.fromisoformat(later.created) - datetime.fromisoformat(earlier.started)
        assert waited.total_seconds() >= MIN_READY_S
    return members


@pytest.mark.compared
@pytest.mark.parametrize("number", range(UPGRADES))
def test_an_upgrade_and_its_rollback_keep_the_quorum(release, kind, number):
    release.install()
    with Clients(release) as clients:
        members = clients.check()
        prepare_worst_case(release)
        assert roll(release, clients, "upgrade", *manual("Upgrade"), f"{kind}:{NEXT_TAG}") == members
        if number == 0:  # the other cases repeat only the upgrade
            assert roll(release, clients, "rollback", *manual("Roll back"), f"{kind}:{TAG}") == members


def test_an_upgrade_from_the_last_release_and_its_rollback_keep_the_quorum(release):
    def script(heading, repository):
        return manual(heading)[0].replace("--set ", f"--set image.repository=localhost/{repository},")

    release.install("image.repository=localhost/released", cwd=released_checkout())
    with Clients(release) as clients:
        members = clients.check()
        prepare_worst_case(release)
        upgrade, rollback = script("Upgrade", "quorate"), script("Roll back only the image", "released")
        assert roll(release, clients, "upgrade from 0.7.0", upgrade, f"quorate:{NEXT_TAG}") == members
        assert roll(release, clients, "rollback to 0.7.0", rollback, f"released:{released_tag()}") == members


def test_delayed_readiness_keeps_the_quorum_without_min_ready_seconds(release):
    release.install(FAST)
    upgrade = manual("Upgrade")[0].replace("$TAG\n", "$TAG " + manual("Delay readiness")[0])
    with Clients(release) as clients:
        members = clients.check()
        prepare_worst_case(release)
        assert roll(release, clients, "upgrade with delayed readiness", upgrade, f"quorate:{NEXT_TAG}") == members


@pytest.mark.parametrize("count", [3, 1])
def test_no_write_is_lost_through_a_takeover_of_bitnami_volumes(release, count):
    chart = Path(__file__).with_name("bitnami_layout")
    values = f"image.repository=localhost/upstream,image.tag={TAG}{',replicaCount=3' * (count == 3)}"
    release.run(f"helm install etcd {chart} -f {chart}/values.yaml --set {values}")
    members = release.wait(count)
    password = release.secret("etcd", "etcd-root-password")
    token_key = release.secret("etcd-jwt-token", "jwt-token.pem")
    release.etcdctl(f"user add root:{password}")
    release.etcdctl("auth enable")

    migrate, orphan = manual("Migrate from Bitnami's chart")
    if count == 1:
        assert "replicaCount=1" in release.run(migrate, fails=True)
        migrate = migrate.replace("--set ", "--set replicaCount=1,")
    with Clients(release, password, count) as clients:
        with clients.procedure(f"migrate from Bitnami's chart{', one member' * (count == 1)}"):
            refusal = release.run(migrate, fails=True)
            assert "--cascade=orphan" in printed_commands(refusal)[0]
            release.run(orphan + migrate)
        assert clients.check(count) == members
        release.run(f"{UPGRADE} --set replicaCount=3")
        assert clients.check(3).items() >= members.items()
    assert "Quorate" in release.run("kubectl exec etcd-0 -- etcd --version")
    assert release.secret("etcd-jwt-token", "jwt-token.pem") == token_key
