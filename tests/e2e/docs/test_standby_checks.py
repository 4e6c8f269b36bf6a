"""The manual's health checks pass with a standby learner, and fail if a voter is down.

The commands for containers and pods run on the host here. tests/containers and tests/cluster run them in place.
"""

import json
import re
import shlex
import sys
from pathlib import Path

import pytest

from quorate.ops.doctor.runbooks import RUNBOOKS
from tests.e2e.deploy.page import commands
from tests.e2e.docs.samples import assert_sample
from tests.support.cluster import NO_RECONFIG_CHECK, cluster
from tests.support.doctor import doctor
from tests.support.oracle import ROOT, run, upstream_binary
from tests.support.ports import free_port
from tests.support.tiers import BOTH_KINDS
from tests.support.waiting import until

pytestmark = [pytest.mark.process, pytest.mark.tier("release")]

DOCTOR = [("Check a cluster that has a learner", "recover/standby.md"), ("Ignore a finding", "operate/diagnostics.md")]
ON_HOST = f"""
unshare() {{ false; }}
. {shlex.quote(str(ROOT))}/deploy/kubernetes/operator.sh 2>/dev/null
unset ETCDCTL_CACERT ETCDCTL_CERT ETCDCTL_KEY
export PATH=$0:$PATH ETCDCTL_ENDPOINTS=$1 ETCDCTL_COMMAND_TIMEOUT=$2
in_image() {{ command "$@"; }}
kubectl() {{ "${{@:4}}"; }}
podman() {{ env "$3" "${{@:5}}"; }}
sleep() {{ exit 1; }}  # instead of a retry
exec 2>&1
"""


def health_checks(voters):
    urls = ",".join(each.url for each in voters)
    (static_pods,) = commands("Check the cluster", "deploy/static-pods.md")
    (containers,) = commands("Change a setting or the image", "deploy/containers.md")
    steps = [step for each in RUNBOOKS.values() for step in (*each.confirm, *each.fix)]
    runbooks = {each for step in steps for each in step.commands if re.search("endpoint (health|hashkv)", each)}
    return [
        static_pods.replace(". /etc/etcd/operator.sh", ""),
        re.sub("voters=.*", f"voters={urls}", containers.partition("for member")[0]),
        commands("Connect", "deploy/helm.md")[0].partition("\n")[2],
        *[each.replace("VOTER_URLS", urls) for each in sorted(runbooks)],
    ]


@pytest.mark.parametrize("upstream_etcdctl", [True, pytest.param(False, marks=pytest.mark.tier("release"))])
def test_health_checks_accept_a_standby_but_not_a_failed_voter(upstream_etcdctl):
    folder = Path(upstream_binary("etcdctl") if upstream_etcdctl else sys.executable).parent
    with cluster(["quorate"] * 3, [NO_RECONFIG_CHECK]) as made:
        checks, leader, failing = health_checks(made.members), made.leader(), made.followers()[0]
        made.join("quorate", "--learner")

        def shell(script, timeout="30s"):
            done = run("bash", "-c", ON_HOST + script, str(folder), leader.url, timeout)
            return done.returncode, done.stdout

        until(lambda: "not supported for learner" in shell("etcdctl endpoint health --cluster")[1])
        for check in checks:
            status, output = shell(check)
            assert (status, failing.url in output) == (0, True), output

        added = made.ctl_json(leader, "member", "add", "new", f"--peer-urls=http://127.0.0.1:{free_port()}")
        status, output = shell("check_voters")
        assert (status, "has never started" in output) == (1, True), output
        made.ctl(leader, "member", "remove", f"{added['member']['ID']:x}")

        failing.kill()
        for check in checks:
            # The timeout is short, so on a busy machine the member list can fail first.
            status, output = until(lambda check=check: failing.url in (done := shell(check, "500ms"))[1] and done)
            assert status == 1, output


@pytest.mark.parametrize("kind", BOTH_KINDS)
def test_doctor_accepts_a_standby_that_rejects_logins_until_it_is_down(kind):
    with cluster([kind], ["--bcrypt-cost=4"]) as made:
        voter, standby = made.members[0], made.join(kind, "--learner")
        for command in ("user add root:r", "user grant-role root root", "auth enable"):
            made.retry(voter, *command.split())
        for section in DOCTOR:
            flags = ["--user=root:r", *commands(*section)[0].split()[2:]]
            assert_sample(doctor(voter, *flags).stdout.replace(standby.name, "etcd4"), *section)

        def findings():
            return {each["check"] for each in json.loads(doctor(voter, *flags, "-w", "json").stdout)["findings"]}

        assert not findings() & {"learners", "members-unknown", "members-down", "lagging"}
        standby.kill()
        until(lambda: "members-down" in findings())
