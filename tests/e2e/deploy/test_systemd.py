"""Run the systemd procedures of the operator's manual on three machines with a real systemd.

The installation of Quorate itself is covered by tests/e2e/packaging. scp is replaced by a local copy.
"""

from __future__ import annotations

import shutil
import time
from collections.abc import Iterator

import pytest

from tests.e2e.deploy.files import DEPLOY
from tests.e2e.deploy.machines import Machine, Site, missing
from tests.e2e.deploy.page import commands, healthy
from tests.support.oracle import ROOT, upstream_release

pytestmark = pytest.mark.process

HOSTS = {f"etcd{number}": f"192.0.2.{number}" for number in (1, 2, 3)}
SERVING = [f"https://{name}:2379" for name in HOSTS]
PREPARE, INSTALL, LOOK = commands("systemd")
(RESTART,) = commands("Restart the members", "operations.md")
VARIABLES = ". /etc/etcd/operator.sh\n"


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    """Three machines with a member each, installed as the page says; each test leaves them healthy."""
    if reason := missing():
        pytest.skip(reason)
    made = Site(tmp_path_factory.mktemp("site"), HOSTS)
    try:
        made.machines["etcd1"].run(f"ln -s {ROOT}/deploy deploy")
        assert "peer CA, new" in made.machines["etcd1"].run(PREPARE)
        for machine in made.machines.values():
            machine.run(INSTALL)
        health = [machine.run(LOOK) for machine in made.machines.values()]
        assert healthy(health[-1]) == SERVING
        for step in commands("Enable authentication"):
            typed(made.machines["etcd1"], step)
        yield made
    finally:
        made.close()


def certificate(site: Site) -> str:
    """Return the fingerprint of what etcd2 shows its clients."""
    words = "openssl s_client -connect etcd2:2379 </dev/null 2>/dev/null | openssl x509 -noout -fingerprint"
    return site.machines["etcd1"].run(words)


def typed(machine: Machine, script: str) -> str:
    """Run commands in the operator shell. Retry after `unhealthy cluster`, as the manual says."""
    until = time.monotonic() + 60
    while True:
        try:
            return machine.run(VARIABLES + script)
        except AssertionError as error:
            if "unhealthy cluster" not in str(error) or time.monotonic() > until:
                raise
        time.sleep(1)


def test_rolling_restart_and_new_certificates(site: Site) -> None:
    first, *_ = machines = list(site.machines.values())
    owned = "systemctl show etcd --property=User; stat --format='%U %a' /var/lib/etcd /etc/etcd/ssl/peer-key.pem"
    assert first.run(owned).split() == ["User=etcd", "etcd", "700", "root", "640"]

    for machine in machines:
        typed(machine, RESTART)
    assert healthy(machines[2].run(LOOK)) == SERVING

    _, renew, _ = commands("Renew certificates", "certificates.md")
    shown = certificate(site)
    assert "etcd2, renewed" in first.run(PREPARE)
    for machine in machines:
        typed(machine, renew)
    assert certificate(site) != shown
    assert healthy(machines[0].run(LOOK)) == SERVING


def add_member(machine: Machine) -> str:
    """Follow the procedure, and return the health of all members."""
    _, step = commands("Replace a member", "operations.md")
    typed(machine, step.replace("member replace", "member replace --yes"))
    return typed(machine, "etcdctl endpoint health --cluster")


def test_replace_a_member_and_recover_from_quorum_loss(site: Site) -> None:
    (verify,) = commands("Verify a data directory", "snapshots.md")
    verify_snapshot, stop, restore, check = commands("Restore a snapshot", "snapshots.md")
    first, second, third = site.machines.values()
    typed(first, "etcdctl put saved 1")
    typed(first, "".join(commands("Take a snapshot", "snapshots.md")))

    typed(third, verify)
    typed(third, *commands("Remove a member", "operations.md"))
    assert healthy(add_member(third)) == SERVING

    for machine in (second, third):
        machine.run("systemctl stop etcd; rm -r /var/lib/etcd/member")
    typed(first, 'stop_member; quorate recover --data-dir="$DATA_DIR" --yes; start_member; wait_member')
    assert len(typed(first, "etcdctl member list").splitlines()) == 1
    for machine in (second, third):
        add_member(machine)
    typed(first, RESTART)
    assert healthy(typed(first, "etcdctl endpoint health --cluster")) == SERVING

    typed(first, "etcdctl put late 1")
    for machine in (second, third):
        shutil.copy(first.home / "backup.db", machine.home)
    for step in (verify_snapshot + stop, restore):
        for machine in site.machines.values():
            typed(machine, step)
    assert healthy(typed(second, check)) == SERVING
    assert typed(third, "etcdctl get --prefix '' --keys-only").split() == ["saved"]


@pytest.mark.oracle
def test_roll_back_to_etcd_and_migrate_again(site: Site) -> None:
    """The order is the reverse of the page's, because the members start as Quorate."""
    etcd = upstream_release("3.6", "etcd")
    _, _, replace, check, _ = commands("Migrate", "migrating.md")
    back = "".join(commands("Roll back", "migrating.md"))
    machines = list(site.machines.values())
    typed(machines[0], "".join(commands("Roll back to 3.6", "migrating.md")))
    for machine in machines:
        shutil.copy(etcd, machine.home)
        machine.run("install etcd /usr/local/bin/etcd.old")
        assert healthy(typed(machine, back)) == SERVING
    versions = "etcdctl endpoint status --cluster | cut -d, -f3"
    assert typed(machines[0], versions).split() == ["3.6.17"] * 3
    for machine in machines:
        assert healthy(typed(machine, replace + check)) == SERVING
    assert typed(machines[0], versions).split() == ["3.7.4"] * 3


def test_the_unit_is_sound(site: Site) -> None:
    machine = site.machines["etcd1"]
    assert machine.run(f"systemd-analyze verify {DEPLOY}/systemd/etcd.service 2>&1") == ""
