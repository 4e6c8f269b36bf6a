"""A world in which `Agent.run` itself runs, for some minutes of virtual time. Each agent has its own event loop."""

from quorate.interfaces import NullLog
from quorate.ops.backup.agent.agent import Agent
from quorate.ops.backup.errors import RefusedError
from tests.sim.archive.checks import Check
from tests.sim.archive.client import FakeClient
from tests.sim.archive.ledger import MINUTE, SECOND
from tests.sim.archive.machine import ThreadedMachine
from tests.sim.archive.world import World

TICK_US = 2 * SECOND  # enough for a poll and an upload
POLL_US = SECOND // 10


class _Lines(NullLog):
    """Passes each line of an agent's log to a function."""

    def __init__(self, on_line):
        self.info = self.warn = self.error = lambda caller, text, **fields: on_line(text, fields)


class LiveProcess:
    """An agent process that runs whenever time passes, unless it is paused."""

    def __init__(self, world, cluster, machine, settings, member):
        self.world = world
        self.cluster = cluster
        self.machine = machine
        self.member = member
        self.client = FakeClient(world, cluster, member)
        self.agent = Agent(self.client, settings, _Lines(self._logged), machine.store)
        self.log = ""
        self.is_admitted = False  # to `world.store`, and not to one in its place
        self.is_paused = False  # as by SIGSTOP
        self.refusal = ""  # why an agent that is not supervised has exited
        machine.boot()
        self._task = machine.loop.create_task(self._main())

    @property
    def writer(self):
        return self.agent._writer

    async def _main(self):
        try:
            await self.agent.run()
        except RefusedError as error:
            self.refusal = str(error)

    def _logged(self, text, fields):
        self.log += f"{text} {fields}\n"
        self.world.note(f"member {self.member} of cluster {self.cluster.cluster_id:x}: {text} {fields}")
        if text == "backing up":
            self.is_admitted = self.world.mount.store is self.world.store
            self.world.admitted(self, fields["history"])

    def tick(self, verify=False):
        """Do what is due now. The agent decides when it verifies."""
        self.machine.loop.run_until_idle()
        if self._task.done() and not self._task.cancelled():
            self._task.result()

    def stop(self, crash):
        if not crash:
            self._task.cancel()
            self.world.until(self._task.done)
        self.machine.power_off()


class Scenario(World):
    """Use it in a `with` statement, which ends all threads, and adds the story to a failure."""

    machine_type, process_type = ThreadedMachine, LiveProcess

    def __enter__(self):
        return self

    def __exit__(self, kind, error, traceback):
        if error:
            error.add_note(self.story())
        for each in self.processes:
            each.stop(crash=True)

    @property
    def process(self):
        """An agent of the cluster that clients use, if possible one that is uploading."""
        return next(iter(self.uploaders()), super().process)

    def uploaders(self):
        """Return the agents of the cluster that clients use whose metrics say that they are active."""
        return [each for each in self.processes if each.cluster is self.cluster and each.agent.status().active]

    def start_members(self, count, **flags):
        """Give the cluster a number of members, and return their agents. The first member is the leader."""
        self.cluster.other_addresses = [self.new_address() for _ in range(count - 1)]
        return [self.start(member=member, **flags) for member in range(1, count + 1)]

    def elect(self, member, cluster=None):
        """Change the leader, and tell the agents as their members would. With 0, the cluster has no leader."""
        cluster = cluster or self.cluster
        self.note(f"member {member} of cluster {cluster.cluster_id:x} is the leader")
        cluster.leader, cluster.term, cluster.index = member, cluster.term + 1, cluster.index + 1
        for each in self.processes:
            if each.cluster is cluster:
                each.agent.leader_changed()

    def wait(self, duration_us):
        """Let time pass, from one timer of an agent to the next."""
        end_us = self.now_us + duration_us
        due = running = [each for each in self.processes if not each.is_paused]
        while True:
            for each in due:
                each.tick()
            if self.now_us >= end_us:
                return
            self.now_us = max(self.now_us, min([end_us, *[each.machine.loop.due_us for each in running]]))
            due = [each for each in running if each.machine.loop.due_us <= self.now_us]

    def skip(self, duration_us):
        """Jump over idle time, from a moment in which no agent has blocking work."""
        self.until(lambda: not any(each.machine.is_busy for each in self.processes))
        self.now_us += duration_us
        self.tick()

    def tick(self, verify=False):
        self.wait(TICK_US)

    def sleep(self, seconds):
        self.wait(int(seconds * SECOND))

    def until(self, condition, within_us=MINUTE):
        """Let time pass until a condition holds."""
        begun_us = self.now_us
        while not condition():
            assert self.now_us - begun_us < within_us, f"the condition does not hold after {within_us / SECOND} s"
            self.wait(POLL_US)

    def archive_write(self, within_us=TICK_US):
        """Write once, and let time pass until that can be restored."""
        self.cluster.write(self.rng, self.now_us)
        self.until(lambda: self.ledger and self.cluster.revision in self.ledger.restorable(self.store), within_us)

    def check(self):
        """Compare the archive with the true states, and return the `Check` for further expectations."""
        check = Check(self)
        check.run()
        return check
