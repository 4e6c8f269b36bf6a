"""Carry out a plan of `replace_plan`. Every attempt at a step starts from a new view of the cluster."""

from collections.abc import Awaitable, Callable
from typing import Protocol

from quorate import errors
from quorate.base.units import human_bytes
from quorate.client import methods
from quorate.client.errors import EtcdError
from quorate.client.method import Method
from quorate.ops.repair.replace_plan import Plan, Request, find_target, make_plan, settings_of
from quorate.ops.repair.session import Session
from quorate.ops.repair.view import Node, RepairError, UnavailableError, View, labels, reasons
from quorate.proto import rpc_pb2 as pb

RETRY_S = 30.0  # etcd refuses changes until members have been connected for 5 s; an election adds to that
DISCONNECT_S = 10.0  # an upstream leader reports a dead member as connected for some seconds
MAX_LAG_ENTRIES = 1000  # a learner that has more entries to apply is not promoted yet

# A Quorate leader with --autopilot promotes such a learner, even if this command is no longer running.
ADD_FOR_PROMOTION = Method(
    methods.MEMBER_ADD.path.decode(), methods.MEMBER_ADD.decode, metadata=((b"quorate-promote", b"auto"),)
)
# Either the cluster is not ready yet, or the next view shows that the step is already done.
_RETRIED = {
    each.text
    for each in (
        errors.MEMBER_NOT_FOUND,
        errors.MEMBER_EXIST,
        errors.PEER_URL_EXIST,
        errors.MEMBER_NOT_LEARNER,
        errors.MEMBER_NOT_ENOUGH_STARTED,
        errors.LEARNER_NOT_READY,
        errors.NOT_LEADER,
    )
}


class Reporter(Protocol):
    """Receives the progress of a change."""

    def step(self, event: str, node: Node | None, text: str) -> None:
        """A step has been completed."""

    def waiting(self, text: str) -> None:
        """The current step is waiting. This is called repeatedly."""

    def settings(self, node: Node, settings: dict[str, str]) -> None:
        """The new member must now be started with these settings."""


async def prepare(session: Session, request: Request) -> tuple[View, Plan]:
    """Read the cluster's state and make a plan. Nothing is changed. Raises RepairError or EtcdError."""
    until_s = session.now_s() + DISCONNECT_S
    while True:
        view = await session.view()
        node = find_target(view, request)
        if node is None or node.status is not None or not node.connected or session.now_s() >= until_s:
            return view, make_plan(view, request)
        await session.sleep()


class Change:
    """The steps that replacing and removing members share. They raise RepairError or EtcdError."""

    def __init__(self, session: Session, reporter: Reporter) -> None:
        self._session = session
        self._reporter = reporter

    async def _retry(self, what: str, attempt: Callable[[View], Awaitable[bool]], leaving: Node | None = None) -> View:
        """Call `attempt` until it finds its step done, and return that view."""
        until_s = self._session.now_s() + RETRY_S
        view = View()
        while True:
            problem = "the change was accepted, but has not taken effect"
            try:
                view = await self._session.view()
                if await attempt(view):
                    return view
                if self._session.now_s() < until_s:
                    continue
            except UnavailableError as error:
                problem = str(error)
            except EtcdError as error:
                if not _is_temporary(error):
                    raise
                problem = _explain(error, view, leaving)
            if self._session.now_s() >= until_s:
                raise RepairError(f"failed to {what}: {problem}")
            self._reporter.waiting(f"Waiting to {what}: {problem}")
            await self._session.sleep()

    async def _remove(self, old: Node, plan: Callable[[View], list[Node]]) -> None:
        """Remove a member. `plan` checks a view, and returns all members that are to be removed."""

        async def attempt(view: View) -> bool:
            node = view.node(old.id)
            if node is None:
                return True
            leaving = plan(view)  # the confirmation may have taken long, so all checks are repeated
            if node not in leaving or (node.healthy and not leaving[0].healthy):
                raise RepairError(
                    f"{node.label} was not removed, because the cluster has changed since the plan was made"
                )
            if node.id == view.leader_id and node.healthy:
                # This avoids an election. Of two voters, the remaining one must also learn of the commit first.
                successor = await self._session.move_leader(view, leaving)
                self._reporter.step(
                    "leader-moved", successor, f"Moved leadership from {node.label} to {successor.label}."
                )
            else:
                await self._session.remove(view, node)
            return False

        await self._retry(f"remove {old.label}", attempt, old)
        self._reporter.step("removed", old, f"Removed {old.label} (ID {old.id:x}).")

    async def _disarm(self) -> View:
        return await self._retry("disarm the NOSPACE alarm of a removed member", self._disarm_stale)

    async def _disarm_stale(self, view: View) -> bool:
        """An alarm outlives its member, and would keep the cluster read-only."""
        stale = [each for each in view.alarms(pb.NOSPACE) if view.node(each.memberID) is None]
        if all(each.has_room for each in view.nodes if each.status):
            for alarm in stale:
                await self._session.disarm(view, alarm)
                self._reporter.step("disarmed", None, f"Disarmed NOSPACE of the removed member {alarm.memberID:x}.")
        return True


class Replacement(Change):
    """The steps of one plan. They raise RepairError or EtcdError."""

    def __init__(self, session: Session, request: Request, plan: Plan, reporter: Reporter) -> None:
        super().__init__(session, reporter)
        self._request = request
        self._plan = plan

    async def register(self) -> Node:
        """Remove the old member, add the new one as a learner, and return it."""
        plan = self._plan
        if plan.remove is not None:
            await self._remove(plan.remove, self._leaving)
        await self._disarm()
        view = await self._retry(f"add {plan.name}", self._add)
        node = next(each for each in view.nodes if each.urls == plan.urls)
        if plan.present is None:
            self._reporter.step("added", node, f"Added {plan.name} as a learner (ID {node.id:x}).")
        if not node.member.name and not node.is_running:
            self._reporter.settings(node, settings_of(view, plan))
        return node

    def _leaving(self, view: View) -> list[Node]:
        node = make_plan(view, self._request).remove
        return [node] if node else []

    async def _add(self, view: View) -> bool:
        if any(each.urls == self._plan.urls for each in view.nodes):
            return True
        method = methods.MEMBER_ADD if self._request.stays_learner else ADD_FOR_PROMOTION
        try:
            await self._session.call(
                view.coordinator(), method, pb.MemberAddRequest(peerURLs=self._plan.urls, isLearner=True)
            )
        except EtcdError as error:
            if error.text != errors.TOO_MANY_LEARNERS.text:
                raise
            learners = labels([each for each in view.nodes if not each.is_voter])
            raise RepairError(
                f"failed to add {self._plan.name}: the cluster allows no more learners. First promote or remove "
                f"{learners}, or raise --max-learners on all members"
            ) from None
        return False

    async def finish(self, member_id: int, timeout_s: float = 0) -> None:
        """Wait until the learner has caught up, and promote it. A timeout of 0 means none."""
        until_s = self._session.now_s() + timeout_s
        while True:
            try:
                problem = await self._promote(await self._session.view(), member_id)
            except UnavailableError as error:
                problem = f"the cluster: {error}"
            except EtcdError as error:
                if not _is_temporary(error):
                    raise
                problem = f"the leader to accept the promotion: {error}"
                if error.text == errors.MEMBER_NOT_LEARNER.text:  # autopilot was first
                    problem = "the promotion to take effect"
            if not problem:
                return
            if timeout_s and self._session.now_s() >= until_s:
                raise RepairError(f"timed out waiting for {problem}")
            self._reporter.waiting(f"Waiting for {problem}")
            await self._session.sleep()

    async def _promote(self, view: View, member_id: int) -> str:
        """Promote the learner if that is safe. Return what to wait for, or "" if the replacement is complete."""
        name, node, leader = self._plan.name, view.node(member_id), view.coordinator()
        if node is None:
            raise RepairError(f"the learner {member_id:x} for {name} was removed by another command")
        voters = len(view.voters())
        if not node.is_running:
            return f"{name} to start at {','.join(node.urls)}"
        if not node.member.name:
            return f"{name} to receive the data ({human_bytes(leader.size)})"
        if node.status is not None and not node.healthy:
            return f"{name} to connect to the leader"
        if not node.is_voter:
            lag = leader.status.raftAppliedIndex - node.status.raftAppliedIndex if leader.status and node.status else 0
            if lag > MAX_LAG_ENTRIES:
                return f"{name} to catch up: {lag:,} entries behind"
            # A learner can catch up through the connections that it opens itself, even if its own URL is wrong.
            if not await self._session.peer_port_is_open(node) and await self._session.peer_port_is_open(leader):
                return f"{name} to accept connections at {','.join(node.urls)}. Is that URL correct?"
            if self._request.stays_learner:
                self._reporter.step("done", node, f"{name} has caught up, and stays a learner.")
                return ""
            await self._session.call(leader, methods.MEMBER_PROMOTE, pb.MemberPromoteRequest(ID=node.id))
            voters += 1
        advice = " Two voters tolerate no failure, so add a third." if voters == 2 else ""
        self._reporter.step("done", node, f"Promoted {name}. The cluster has {voters} voters.{advice}")
        return ""


def _is_temporary(error: EtcdError) -> bool:
    return error.code in (errors.UNAVAILABLE, errors.DEADLINE_EXCEEDED) or error.text in _RETRIED


def _explain(error: EtcdError, view: View, leaving: Node | None) -> str:
    if error.text not in (errors.UNHEALTHY.text, errors.MEMBER_NOT_ENOUGH_STARTED.text):
        return error.text
    if down := [each for each in view.voters() if not each.healthy and not (leaving and leaving.id == each.id)]:
        return f"{error.text}. If this lasts, bring back {reasons(down)}, or use `etcdctl member remove {down[0].id:x}`"
    return "etcd requires that the members have been connected for 5 seconds"
