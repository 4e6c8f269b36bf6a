"""True time, the machines with their clocks, and the running agents."""

import random
from collections import Counter

from quorate.ops.backup.agent.settings import AgentSettings
from quorate.ops.backup.archive import Archive
from quorate.ops.backup.objects import json_time
from quorate.ops.backup.scratch import Scratch
from tests.sim.archive.agent import Process
from tests.sim.archive.cluster import Cluster
from tests.sim.archive.ledger import DAY, HOUR, MINUTE, NEVER, POLICIES, SECOND, TOLERANCE, YEAR, Ledger, Terms, is_data
from tests.sim.archive.machine import Machine
from tests.sim.archive.mount import Mount
from tests.support.fakes.store import MemoryStore


class World:
    machine_type, process_type = Machine, Process

    def __init__(self, seed, folder):
        self.rng = rng = random.Random(seed)
        self.noise = random.Random(seed)  # for names and for the agents, so that they do not change the steps
        self.folder = folder
        self.now_us = 1_800_000_000 * SECOND + rng.randrange(4 * YEAR)
        self.end_us = self.now_us + YEAR
        self.log = []
        self.reached = Counter()
        self.store = MemoryStore(self._now_s)
        self.store.page_size = rng.choice([0, 3, 1000])
        self.store.locked_s = rng.choice([0, 0, 0, 86400, 20 * 86400])
        self.store.on_put = self._stored
        self.mount = Mount(self.store)
        self.archive = Archive(self.store, scratch=Scratch(folder))
        self.terms = Terms(rng.choice(POLICIES), rng.choice([10 * MINUTE, HOUR, HOUR, 6 * HOUR]))
        self.has_history_ids = rng.random() < 0.5  # upstream etcd has none
        self.addresses = []  # all that any cluster has had
        self.cluster = self.new_cluster(address=self.new_address())  # the one that clients use
        self.store.host = self.new_machine()  # the operator's, which has the right time
        self.requester = self.store.host  # the machine that has last used a store
        self.processes = []
        self.ledgers = {}
        self.snapshots_fail = False
        self.has_rival = False  # another cluster has written from the owner's address, or seems to have
        self.accepted = {}  # for each flipped record that a person has acknowledged, the right one
        self.jump_chance = rng.choice([0, 0, 0.15])  # of a clock jump in the middle of another fault
        self.wrong_clocks = []  # when an agent's clock was wrong: a start, an end, and the error
        self.unnoticeable = []  # of these, the clocks that were behind, but went back by less than a downtime
        self.troubled_us = 0  # for how much more of an agent's running time doctor may have findings
        self.doubted_us = 0  # the same for a restore to ask, because a refused copy looks like the original

    def _now_s(self):
        return self.now_us / SECOND

    def sleep(self, seconds):
        """Let the agents go on while some code blocks."""
        self.now_us += int(seconds * SECOND)
        for each in self.processes:
            if each.writer:
                each.tick()

    def note(self, text):
        self.log.append((self.now_us, text))

    def trouble(self):
        self.troubled_us = DAY + HOUR

    def is_certain(self):
        """Return whether the archive must be unambiguous for the owner."""
        return self.doubted_us <= 0 and (not self.has_rival or self.troubled_us <= 0)

    def story(self):
        return "\n".join(f"  {json_time(time_us)} {text}" for time_us, text in self.log)

    def new_store(self):
        store = MemoryStore(self._now_s)
        store.host = self.store.host
        return store

    def lose(self, ledger, name):
        before = ledger.restorable(self.store)
        self.note(f"lost {name}")
        self.store.remove(name)
        ledger.lost |= before - ledger.restorable(self.store)
        if self.store.locked_s and is_data(name):  # expired objects may hide the loss until their locks end
            ledger.lost |= ledger.dependents(self.store, name)
        ledger.lost_us = self.now_us

    def new_machine(self):
        return self.machine_type(self, self.now_us - self.rng.randrange(YEAR))

    def new_address(self):
        self.addresses.append(f"http://{self.noise.randbytes(3).hex()}:2380 http://etcd:2379")
        return self.addresses[-1]

    def new_cluster(self, cluster_id=0, revision=1, state=None, address=""):
        """Return a cluster at an address, by default in the place of the one that clients use."""
        history_id = self.rng.randbytes(8).hex() if self.has_history_ids else ""
        cluster = Cluster(cluster_id or self.rng.randrange(1, 1 << 32), history_id, self.now_us, revision, state)
        cluster.address = address or self.cluster.address
        return cluster

    @property
    def process(self):
        """The agent of the cluster that clients use, or None."""
        return next((each for each in self.processes if each.cluster is self.cluster), None)

    @property
    def ledger(self):
        """The ledger of the cluster that clients use, or None."""
        return next((each for each in reversed(self.ledgers.values()) if each.cluster is self.cluster), None)

    def start(self, cluster=None, machine=None, member=1, **flags):
        cluster = cluster or self.cluster
        self.note(
            f"an agent starts for {cluster.cluster_id:x} at {cluster.address}, revision {cluster.revision} {flags}"
        )
        flags = {"work_dir": self.folder, "member_dir": cluster.member_dir, "name": "agent", "supervised": True} | flags
        settings = AgentSettings("memory", snapshot_interval_s=self.terms.interval_us / SECOND, **flags)
        process = self.process_type(self, cluster, machine or self.new_machine(), settings, member)
        self.processes.append(process)
        process.tick()
        return process

    def stop(self, process, crash=False):
        self.note(f"the agent of cluster {process.cluster.cluster_id:x} {'crashes' if crash else 'stops'}")
        writer = process.writer
        process.stop(crash)
        self.processes.remove(process)
        self._end_wrong_clock(process.machine)
        if writer and writer.history in self.ledgers and not process.cluster.is_twin:
            self.ledgers[writer.history].is_watched = False

    def admitted(self, process, name):
        process.is_admitted &= not process.cluster.is_twin
        if not process.is_admitted:  # other stores have no ledgers
            return
        ledger = self.ledgers[name] = self.ledgers.pop(name, None) or Ledger(name, process.cluster)
        assert ledger.cluster is process.cluster, f"another cluster continues the history {name}"
        earlier = [ledger] if ledger.watched else [each for each in self.ledgers.values() if each.watched]
        stopped_us, error_us = max([(each.watched[-1][1], each.clock_error_us) for each in earlier], default=(0, 0))
        back_us = error_us - process.machine.error_us
        if back_us > 0:
            ledger.unmeasured.append((stopped_us, self.now_us))
        if process.machine.error_us < 0 and back_us <= self.now_us - stopped_us + TOLERANCE + SECOND:
            self.unnoticeable.append(self.wrong_clocks[-1])
        ledger.watched.append([self.now_us, self.now_us])
        ledger.is_watched = True

    def set_clock(self, machine, error_us, duration_us=0):
        self.note(f"the clock's error is {error_us / SECOND:+.0f} s")
        self._end_wrong_clock(machine)
        machine.error_us, machine.corrected_us = error_us, self.now_us + duration_us if error_us else NEVER
        if error_us:
            self.wrong_clocks.append([self.now_us, NEVER, error_us])

    def _end_wrong_clock(self, machine):
        for each in self.wrong_clocks:
            if each[1:] == [NEVER, machine.error_us]:
                each[1] = self.now_us

    def had_wrong_clock(self, start_us, end_us):
        return any(start <= end_us and start_us <= end for start, end, _ in self.wrong_clocks)

    def write(self, cluster=None, count=1, key=b""):
        cluster = cluster or self.cluster
        for _ in range(count):
            cluster.write(self.rng, self.now_us, key)
        self.note(f"cluster {cluster.cluster_id:x} reaches revision {cluster.revision}")
        self.tick()

    def tick(self, verify=False):
        for each in self.processes:
            each.tick(verify)

    def wait(self, duration_us):
        """Let time pass. The agents run when a snapshot may be due, around a clock's correction, and at the end."""
        end_us = self.now_us + duration_us
        if self.process and self.process.writer and self.store.changes_left and not self.store.is_full:
            self.troubled_us -= duration_us
            self.doubted_us -= duration_us
        while self.now_us < end_us:
            due = [t for each in self.ledgers.values() for t in each.snapshot_times(self.terms) if t > self.now_us]
            corrections = [max(each.machine.corrected_us, self.now_us) for each in self.processes]
            self.now_us = min([end_us, *due, *corrections])
            self.tick()
            for each in self.processes:
                if each.machine.corrected_us <= self.now_us:
                    self.set_clock(each.machine, 0)
                    each.tick()

    def _stored(self, name):
        history, folder = name.split("/")[:2]
        if folder == "snapshots":
            self.note(f"uploaded {name}")
        is_stray = any(each.machine is self.requester and not each.is_admitted for each in self.processes)
        if history in self.ledgers and not is_stray:
            self.ledgers[history].stored(name, self.now_us, self.requester.error_us)
