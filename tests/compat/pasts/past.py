"""Draws the history of an old cluster from a seed."""

from collections.abc import Callable
from random import Random

from quorate.proto import auth_pb2
from quorate.proto import rpc_pb2 as pb
from tests.compat.pasts.old_cluster import ENABLE_V2, VERSIONS, OldCluster

MEMBERS_MAX = 4
LEASE_TTL_S = 3600  # no lease expires during a run


class Past:
    """`cluster` is not started until `live`. `note` is called with a description before each step."""

    def __init__(self, rng: Random, note: Callable[[str], None]) -> None:
        self.rng, self.note = rng, note
        self.versions = sorted(rng.sample(VERSIONS, rng.choice((1, 1, 2, 2, 3))), key=VERSIONS.index)
        if self.versions == ["3.4", "3.6"]:  # etcd upgrades by one minor version at a time
            self.versions.insert(1, rng.choice(VERSIONS[1:-1]))
        self.uses_v2 = "3.6" not in self.versions and rng.random() < 0.3
        flags = [f"--snapshot-count={rng.choice((5, 20, 60, 100_000, 100_000))}", *[ENABLE_V2] * self.uses_v2]
        self.cluster = OldCluster(self.versions[0], rng.choice((1, 3, 3)), flags)
        self._leases: list[int] = []
        self._names = 0
        note(f"start {len(self.cluster.members)} of {self.versions[0]} with {' '.join(flags)}")

    def live(self) -> None:
        """Take all steps, and end with three voters, or sometimes with a sole one."""
        cluster, rng = self.cluster, self.rng
        cluster.start()
        if self.uses_v2:
            self._use_v2()
        steps = (self._add, self._replace, self._move, self._move, self._remove, self._restore, self._restore)
        steps += (self._force_new_cluster, self._kill, self._compact, self._add_user)
        for version in self.versions:
            if version != cluster.version:
                self.note(f"upgrade to {version}")
                cluster.upgrade(version)
            for step in rng.choices(steps, k=rng.randint(1, 7 // len(self.versions) + 1)):
                self._write()
                step()
        size = 1 if len(cluster.voters()) == 1 and rng.random() < 0.3 else 3
        while len(cluster.voters()) > size:
            self._remove()
        while len(cluster.voters()) < size:
            self._add(stays_learner=False)
        self._write()

    def _use_v2(self) -> None:
        cluster, rng = self.cluster, self.rng
        self.note("write v2 keys")
        keys = [f"/app/{number}" for number in range(rng.randint(1, 8))]
        for key in [*keys, *rng.choices(keys, k=3)]:
            cluster.put_v2(key)
        cluster.put_v2(rng.choice(keys), exists=True)
        if cluster.version == "3.4" and rng.random() < 0.8:
            self.note("convert them")
            cluster.convert()

    # -- Data

    def _write(self) -> None:
        ask, rng = self.cluster.ask, self.rng
        for _ in range(rng.choice((1, 3, 12))):
            key, choice = b"/app/%d" % rng.randrange(12), rng.random()
            if choice < 0.1:
                self._names += 1
                self._leases.append(ask("Lease/LeaseGrant", pb.LeaseGrantRequest(TTL=LEASE_TTL_S, ID=self._names)).ID)
            elif choice < 0.15 and self._leases:
                ask("Lease/LeaseRevoke", pb.LeaseRevokeRequest(ID=self._leases.pop()))
            elif choice < 0.3:
                ask("KV/DeleteRange", pb.DeleteRangeRequest(key=key))
            else:
                ask("KV/Put", pb.PutRequest(key=key, value=rng.randbytes(20), lease=rng.choice([0, *self._leases])))

    def _compact(self) -> None:
        ask, back = self.cluster.ask, self.rng.choice((0, 5, 20))
        self.note(f"compact, except for {back} revisions")
        revision = ask("KV/Put", pb.PutRequest(key=b"compacting")).header.revision - back
        if revision > max(1, ask("Maintenance/HashKV", pb.HashKVRequest()).compact_revision):
            ask("KV/Compact", pb.CompactionRequest(revision=revision, physical=True))

    def _add_user(self) -> None:
        cluster = self.cluster
        self._names += 1
        name, enables = f"user{self._names}", not cluster.has_auth and self.rng.random() < 0.6
        self.note(f"add {name}{', and enable authentication' * enables}")
        permission = auth_pb2.Permission(permType=auth_pb2.Permission.READWRITE, key=b"/app/", range_end=b"/app0")
        cluster.ask("Auth/RoleAdd", pb.AuthRoleAddRequest(name=name))
        cluster.ask("Auth/RoleGrantPermission", pb.AuthRoleGrantPermissionRequest(name=name, perm=permission))
        cluster.ask("Auth/UserAdd", pb.AuthUserAddRequest(name=name, password=name))
        cluster.ask("Auth/UserGrantRole", pb.AuthUserGrantRoleRequest(user=name, role=name))
        if enables:
            cluster.enable_auth()

    # -- Members

    def _add(self, stays_learner: bool = True) -> None:
        """Promote the learner if there is one, and otherwise add a member."""
        cluster, rng = self.cluster, self.rng
        if not cluster.learners:
            if len(cluster.members) >= MEMBERS_MAX:
                return
            is_learner, reuses_url = rng.random() < 0.6, rng.random() < 0.5
            self.note(f"add a {'learner' if is_learner else 'voter'}{', at a former URL if there is one' * reuses_url}")
            cluster.add(is_learner, reuses_url)
            if not is_learner or (stays_learner and rng.random() < 0.5):
                return
        (learner,) = cluster.learners
        self.note(f"promote {learner.name}")
        if not cluster.promote(learner):
            self.note(f"etcd refuses; remove {learner.name}")
            cluster.remove(learner)

    def _remove(self) -> None:
        cluster = self.cluster
        candidates = cluster.members if len(cluster.voters()) > 1 else cluster.learners
        if candidates:
            member = self.rng.choice(candidates)
            self.note(f"remove {member.name}")
            cluster.remove(member)

    def _replace(self) -> None:
        self._add(stays_learner=False)
        self._remove()

    def _move(self) -> None:
        members = self.cluster.members
        for member in members if self.rng.random() < 0.4 else [self.rng.choice(members)]:
            self.note(f"update the peer URL of {member.name}")
            self.cluster.move(member)

    # -- Accidents

    def _kill(self) -> None:
        members = self.cluster.members
        killed = self.rng.sample(members, self.rng.randint(1, len(members)))
        self.note(f"kill {', '.join(each.name for each in killed)}")
        for member in killed:
            member.kill()
        for member in killed:
            member.start(wait=False)
        self.cluster.wait_healthy()

    def _restore(self) -> None:
        cluster, rng = self.cluster, self.rng
        tool = rng.choice(("3.4", rng.choice(VERSIONS[: VERSIONS.index(cluster.version) + 1]), cluster.version))
        current = [each.peer_port for each in cluster.voters()]
        layouts = {
            "the first peer URLs and token": (cluster.first_peer_ports, "etcd-cluster"),
            "the current peer URLs and a new token": (current, f"token-{rng.random()}"),
            "new peer URLs": ([0] * rng.choice((1, 3)), "etcd-cluster"),
        }
        layout = rng.choice(list(layouts))
        self.note(f"restore with the tools of {tool}, and {layout}")
        cluster.restore(tool, *layouts[layout])

    def _force_new_cluster(self) -> None:
        survivor = self.rng.choice(self.cluster.voters())
        self.note(f"--force-new-cluster on {survivor.name}")
        self.cluster.force_new_cluster(survivor)
        for _ in range(self.rng.choice((0, 2))):
            self._add(stays_learner=False)
