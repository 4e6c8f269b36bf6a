"""docs/deploying.md, systemd, and what backup.md and migrating.md do there: every command typed on three machines with
the real systemd.

Left out is the installation of Quorate itself, which tests/e2e/packaging has; scp is a stand-in that copies.
"""

from __future__ import annotations

import re
import shutil
import time
from collections.abc import Iterator

import pytest

from tests.e2e.deploy.files import DEPLOY
from tests.e2e.deploy.machines import Machine, Site, missing
from tests.e2e.deploy.page import commands, healthy
from tests.support.oracle import ROOT, real_release

pytestmark = pytest.mark.process

HOSTS = {f"etcd{number}": f"192.0.2.{number}" for number in (1, 2, 3)}
SERVING = [f"https://{name}:2379" for name in HOSTS]
(_, PREPARE), (_, INSTALL), (_, LOOK), (_, RESTART), (_, RENEW) = commands("systemd")
((_, VARIABLES),) = commands("Backups, and what to do when something is lost", "backup.md")


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    """Three machines with a member each, installed as the page says; each test leaves them healthy."""
    if reason := missing():
        pytest.skip(reason)
    made = Site(tmp_path_factory.mktemp("site"), HOSTS)
    try:
        made.machines["etcd1"].run(f"ln -s {ROOT}/deploy deploy")
        assert "authority for peers, new" in made.machines["etcd1"].run(PREPARE)
        for machine in made.machines.values():
            machine.run(INSTALL)
        health = [machine.run(LOOK) for machine in made.machines.values()]
        assert healthy(health[-1]) == SERVING
        yield made
    finally:
        made.close()


def certificate(site: Site) -> str:
    """Return the fingerprint of what etcd2 shows its clients."""
    words = "openssl s_client -connect etcd2:2379 </dev/null 2>/dev/null | openssl x509 -noout -fingerprint"
    return site.machines["etcd1"].run(words)


def typed(machine: Machine, script: str) -> str:
    """Type commands with etcdctl's variables set, once more while the cluster says that it is not healthy enough."""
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
        machine.run(RESTART)
    assert healthy(machines[2].run(LOOK)) == SERVING

    shown = certificate(site)
    assert "etcd2, renewed" in first.run(PREPARE)
    for machine in machines:
        machine.run(RENEW)
    assert certificate(site) != shown
    assert healthy(machines[0].run(LOOK)) == SERVING


def test_what_is_lost_comes_back(site: Site) -> None:
    ((_, save),) = commands("Take a backup", "backup.md")
    ((_, restore),) = commands("Restore into a new cluster", "backup.md")
    (_, verify), (_, remove), (_, add), (_, join) = commands("One member is lost, or you doubt its disk", "backup.md")
    (_, compare), (_, force) = commands("Most members are lost, and one still has its disk", "backup.md")
    first, second, third = site.machines.values()
    typed(first, "etcdctl put saved 1")
    typed(first, save)

    third.run(f"systemctl stop etcd\n{verify}")
    typed(first, remove)
    typed(first, add)
    third.run(join)
    assert healthy(typed(third, "etcdctl endpoint health --cluster")) == SERVING

    for machine in (second, third):
        machine.run("systemctl stop etcd; rm -r /var/lib/etcd/member")
    assert re.search(r"the last at \d+ of term \d+", first.run(compare))
    first.run(force)
    assert len(typed(first, "etcdctl member list").splitlines()) == 1
    for machine in (second, third):
        typed(first, add.replace("etcd3", machine.name))
        machine.run(join)
    first.run(RESTART)
    assert healthy(typed(first, "etcdctl endpoint health --cluster")) == SERVING

    typed(first, "etcdctl put late 1")
    for machine in (second, third):
        shutil.copy(first.home / "backup.db", machine.home)
    for machine in site.machines.values():
        machine.run(restore)
    assert healthy(second.run(LOOK)) == SERVING
    assert typed(third, "etcdctl get --prefix '' --keys-only").split() == ["saved"]


@pytest.mark.oracle
def test_back_to_etcd_and_in_again(site: Site) -> None:
    """The other way round than on the page, for the members are ours when it begins."""
    etcd = real_release("3.6", "etcd")
    ((_, swap),) = commands("In", "migrating.md")
    (_, back), (_, announce) = commands("Back", "migrating.md")
    machines = list(site.machines.values())
    typed(machines[0], announce)
    for machine in machines:
        shutil.copy(etcd, machine.home)
        machine.run("install etcd /usr/local/bin/etcd.old")
        assert healthy(typed(machine, back)) == SERVING
    versions = "etcdctl endpoint status --cluster | cut -d, -f3"
    assert typed(machines[0], versions).split() == ["3.6.17"] * 3
    for machine in machines:
        assert healthy(typed(machine, swap)) == SERVING
    assert typed(machines[0], versions).split() == ["3.7.4"] * 3


def test_the_unit_is_sound(site: Site) -> None:
    machine = site.machines["etcd1"]
    assert machine.run(f"systemd-analyze verify {DEPLOY}/systemd/etcd.service 2>&1") == ""
