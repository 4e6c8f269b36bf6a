"""The events, and the rounds that run them under load."""

import contextlib
import os
import signal
import threading
import time
from collections.abc import Callable, Iterator, Sequence

from bench.failover.members import Deployment
from bench.failover.results import Round
from bench.kubernetes.processes import Generator, pid_of
from quorate.proto.rpc_pb2 import MemberRemoveRequest
from tests.support.oracle import Member
from tests.support.waiting import until

STEADY_S = 0.5  # of load before an event, and after the cluster has settled
TIMEOUT_S = 60
STARVE_S = 30
STARVED_STOP_S, STARVED_RUN_S = 0.3, 0.02


class Trial:
    """One round in progress. `leader` and `followers` are the roles at its start."""

    def __init__(self, deployment: Deployment, load: Generator, leader: Member) -> None:
        self.deployment, self.cluster, self.load, self.leader = deployment, deployment.cluster, load, leader
        self.followers = [member for member in deployment.members if member is not leader]
        self.terms = {self.cluster.raft_status(leader).raftTerm}  # those in which a leader was seen
        self.note = ""

    def wait_until_served(self, through: Sequence[Member] = ()) -> None:
        """Wait until every worker has completed a new write, and each of the given members has served one."""
        wanted = {str(self.deployment.ids[member]) for member in through}

        def served() -> bool:
            progress = self.load.send("progress")
            return all(progress["workers"]) and wanted <= progress["members"].keys()

        self.load.send("mark")
        until(served, TIMEOUT_S, f"the clients' writes have not resumed within {TIMEOUT_S} s")

    def observe_leader(self) -> None:
        """Wait until the running members agree on a leader, and record its term."""
        self.terms.add(self.cluster.raft_status(self.cluster.leader(TIMEOUT_S)).raftTerm)

    def start(self, member: Member) -> None:
        self.deployment.launch(member)
        member.wait_healthy(TIMEOUT_S)

    def leader_is_replaced(self) -> bool:
        """Return whether a follower knows a new leader. The old leader is not contacted."""
        return self.cluster.raft_status(self.followers[0]).leader not in (0, self.deployment.ids[self.leader])


def restart(trial: Trial) -> None:
    """Restart each member with SIGTERM, the leader last."""
    for member in [*trial.followers, trial.leader]:
        pid_of(member)  # reports a member that has crashed, which a restart would hide
        member.stop(signal.SIGTERM, TIMEOUT_S)
        trial.start(member)
        # gRPC reconnects after a backoff. Without this wait, the client could be left without any connection.
        trial.wait_until_served([member])
        trial.observe_leader()


def move(trial: Trial) -> None:
    """Move the leadership to the next member."""
    members = trial.deployment.members
    trial.deployment.move_leader(trial.leader, members[(members.index(trial.leader) + 1) % len(members)])


def kill(trial: Trial) -> None:
    """Kill the leader, and restart it when its successor has served every worker."""
    pid_of(trial.leader)
    trial.leader.kill()
    trial.wait_until_served()
    trial.observe_leader()
    trial.start(trial.leader)


def distant(trial: Trial) -> None:
    """Like kill, with timeouts of 300 ms and 3 s, and a proxy that keeps accepting connections to the dead leader."""
    kill(trial)


def remove(trial: Trial) -> None:
    """Remove the leader with a plain MemberRemove, and replace it when its successor has served every worker."""
    deployment = trial.deployment
    trial.cluster.call(trial.followers[0], "Cluster/MemberRemove", MemberRemoveRequest(ID=deployment.ids[trial.leader]))
    until(trial.leader_is_replaced, TIMEOUT_S, f"the removed leader was not replaced within {TIMEOUT_S} s")
    trial.wait_until_served()
    deployment.add_again(trial.leader, trial.followers[0])


def hang(trial: Trial) -> None:
    """Stop the leader with SIGSTOP until its successor has served every worker."""
    pid = pid_of(trial.leader)
    os.kill(pid, signal.SIGSTOP)
    until(trial.leader_is_replaced, TIMEOUT_S, f"the stopped leader was not replaced within {TIMEOUT_S} s")
    # If it resumed earlier, the old leader could still forward the requests that wait in its sockets.
    trial.wait_until_served()
    os.kill(pid, signal.SIGCONT)


@contextlib.contextmanager
def starved(pid: int) -> Iterator[None]:
    ended = threading.Event()

    def throttle() -> None:
        while not ended.wait(STARVED_RUN_S):
            os.kill(pid, signal.SIGSTOP)
            ended.wait(STARVED_STOP_S)
            os.kill(pid, signal.SIGCONT)

    thread = threading.Thread(target=throttle, daemon=True)
    thread.start()
    try:
        yield
    finally:
        ended.set()
        thread.join()


def starve(trial: Trial) -> None:
    """Let the leader run for 20 ms of every 320 ms, until it is replaced or for 30 s. This event has one round."""
    trial.load.send("mark")
    started_s = time.monotonic()
    with starved(pid_of(trial.leader)):
        while not (replaced := trial.leader_is_replaced()) and time.monotonic() < started_s + STARVE_S:
            time.sleep(0.1)
        seconds = time.monotonic() - started_s
        rate = trial.load.send("progress")["requests"] / seconds
        if replaced:
            trial.wait_until_served()
    outcome = f"replaced after {seconds:.1f} s" if replaced else f"not replaced within {STARVE_S} s"
    trial.note = f"the leader was {outcome}; {rate:.0f} requests/s until then"


EVENTS: dict[str, Callable[[Trial], None]] = {
    event.__name__: event for event in (restart, move, kill, distant, remove, hang, starve)
}
# A request to the member that fails has an unknown outcome, so in these events the clients use only the followers.
FOLLOWERS_ONLY = ("kill", "distant", "remove", "hang", "starve")


def prefix_of(number: int) -> str:
    return f"/failover/{number}/"


def run_round(deployment: Deployment, event: str, number: int) -> Round:
    members, leader = deployment.members, deployment.cluster.leader(TIMEOUT_S)
    if deployment.other:  # the members lead in turn, so that the other server both leads and follows
        target = members[number % len(members)]
        deployment.move_leader(leader, target)
        leader = target
    used = [member for member in members if member is not leader or event not in FOLLOWERS_ONLY]
    with deployment.load(prefix_of(number), used) as load:
        trial = Trial(deployment, load, leader)
        trial.wait_until_served(used)
        time.sleep(STEADY_S)
        EVENTS[event](trial)
        deployment.cluster.wait_healthy()
        trial.wait_until_served()
        trial.observe_leader()
        time.sleep(STEADY_S)
        report = load.send("finish")
    trial.observe_leader()
    return Round(**report, leader_changes=len(trial.terms) - 1, note=trial.note)


def run_event(deployment: Deployment, event: str, count: int, on_round: Callable[[int, Round], None]) -> list[Round]:
    """Run the rounds of an event. Then check the writes on every member, so that a late repetition is found too."""
    rounds = []
    for number in range(1 if event == "starve" else count):
        rounds.append(run_round(deployment, event, number))
        on_round(number, rounds[-1])
    for number, each in enumerate(rounds):
        for member in deployment.members:
            each.check(deployment.versions(member, prefix_of(number)))
    return rounds
