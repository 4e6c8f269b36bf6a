"""Faults that a cluster with the chart's settings must survive, alone and in pairs.

A fault is a generator that gets a running pod. The fault begins before its `yield`, and its cause ends after it. No
fault repairs the cluster: it only starts the processes that it has stopped, as Kubernetes would.
"""

import os
import random
import shutil
import signal
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

from tests.e2e.crash.chart.checks import wait_for_archive
from tests.e2e.crash.chart.fleet import ChartFleet
from tests.e2e.crash.chart.pod import Pod, send_signal
from tests.e2e.crash.disturbances import STOPPED

Fault = Callable[[ChartFleet, Pod], Iterator[None]]


def kill(fleet: ChartFleet, pod: Pod) -> Iterator[None]:
    """Kill a pod."""
    pod.kill()
    yield
    fleet.start_members([pod])


def terminate(fleet: ChartFleet, pod: Pod) -> Iterator[None]:
    """Stop a pod with SIGTERM, as an eviction would."""
    status = pod.stop()
    assert status in STOPPED, f"{pod.name} exited with {status}: {pod.log_tail()}"
    yield
    fleet.start_members([pod])


def kill_all(fleet: ChartFleet, _: Pod) -> Iterator[None]:
    """Kill all running pods, and restart them at once."""
    pods = fleet.running()
    fleet.halt()
    fleet.start_members(pods)
    yield


def kill_agents(fleet: ChartFleet, _: Pod) -> Iterator[None]:
    """Kill the backup agents, as the kernel would if memory ran out."""
    for pod in fleet.members:
        send_signal(pod.processes()[1:], signal.SIGKILL)
    yield


def freeze(_: ChartFleet, pod: Pod) -> Iterator[None]:
    """Pause a member and its backup agent."""
    processes = pod.processes()
    send_signal(processes, signal.SIGSTOP)
    yield
    send_signal(processes, signal.SIGCONT)


def partition(fleet: ChartFleet, pod: Pod) -> Iterator[None]:
    """Partition a member from its peers. It still reaches the archive, and clients still reach it."""
    fleet.network.cut_off([pod])
    yield
    fleet.network.heal()


def partition_all(fleet: ChartFleet, _: Pod) -> Iterator[None]:
    """Partition all members from each other, and lose the messages in flight."""
    fleet.network.cut_off([*fleet.members])
    yield
    fleet.network.heal_and_discard()


def block_inbound(fleet: ChartFleet, pod: Pod) -> Iterator[None]:
    """Block Raft messages to a member, but deliver the messages that it sends."""
    fleet.network.block_inbound([pod])
    yield
    fleet.network.heal()


def lose_volume(fleet: ChartFleet, pod: Pod) -> Iterator[None]:
    """Restart a pod with an empty volume."""
    pod.kill()
    shutil.rmtree(pod.volume)
    del fleet.ids[pod.name]
    yield
    fleet.start_members([pod])


def damage_volume(fleet: ChartFleet, pod: Pod) -> Iterator[None]:
    """Restart a pod with a truncated database."""
    pod.kill()
    for earlier in Path(pod.data_dir).glob("member/*.damaged-*"):
        shutil.rmtree(earlier)  # otherwise the member is replaced only once a day
    os.truncate(f"{pod.data_dir}/member/snap/db", 8192)
    del fleet.ids[pod.name]
    yield
    fleet.start_members([pod])


def lose_all_volumes(fleet: ChartFleet, _: Pod) -> Iterator[None]:
    """Restart all pods with empty volumes. The archive is complete and no client writes, so nothing may be lost."""
    wait_for_archive(fleet)
    fleet.halt()
    for pod in fleet.members:
        shutil.rmtree(pod.volume)
    fleet.ids.clear()
    fleet.start_members(fleet.members)
    fleet.pause(8)  # a second fault comes before, during or after the restore
    yield


# A pair has at most one fault of each group: the network has one partition at a time, and a quorum keeps its volumes.
NETWORK = (partition, partition_all, block_inbound)
VOLUME = (lose_volume, damage_volume, lose_all_volumes)
FAULTS = (kill, terminate, kill_all, kill_agents, freeze, *NETWORK, *VOLUME)
# Faults that restart no process take little time, so they occur more often.
ROUND = (*FAULTS, *NETWORK, partition, freeze, freeze)
# The orders in which two faults begin and end. In the last order, the second fault hits a recovering cluster.
ORDERS = ((0, 1, 0, 1), (0, 1, 1, 0), (0, 0, 1, 1))


@dataclass(frozen=True)
class Combination:
    """The one or two faults of a step."""

    faults: tuple[Fault, ...]

    @property
    def name(self) -> str:
        return " and ".join(fault.__name__ for fault in self.faults)

    def act(self, fleet: ChartFleet) -> None:
        """Begin and end the faults. The leader is twice as likely a target as a follower."""
        leader = fleet.leader()
        begun: dict[int, Iterator[None]] = {}
        for index in fleet.rng.choice(ORDERS) if len(self.faults) > 1 else (0, 0):
            if begun:
                fleet.pause(4 / len(self.faults))
            fleet.check_running()
            if index not in begun:
                pods = fleet.running()
                (pod,) = fleet.rng.choices(pods, [2 if each is leader else 1 for each in pods])
                begun[index] = self.faults[index](fleet, pod)
            next(begun[index], None)


def combinations(rng: random.Random, only: Sequence[str] = ()) -> Iterator[Combination]:
    """Yield combinations without end. Their first faults are ROUND, shuffled again each time."""
    wanted = [fault for fault in ROUND if fault.__name__ in only or not only]
    while True:
        for first in rng.sample(wanted, len(wanted)):
            group = next((each for each in (NETWORK, VOLUME) if first in each), ())
            partners = [fault for fault in wanted if fault not in (*group, lose_all_volumes)]
            yield Combination((first, rng.choice(partners)) if partners and rng.random() < 0.7 else (first,))
