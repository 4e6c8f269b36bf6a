"""One round of maintenance: compact, defragment one member at a time, and disarm NOSPACE."""

from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass

from quorate.base.fragmentation import DEFRAG_GAIN_PERCENT, FRAGMENTED_BYTES, FRAGMENTED_PERCENT
from quorate.base.units import human_bytes
from quorate.client import methods
from quorate.client.errors import CompactedError, EtcdError, PermissionDeniedError
from quorate.ops.keys.times import UnknownTimeError
from quorate.ops.probe.metrics import COMPACT_REVISION
from quorate.ops.probe.statuses import missing_revisions
from quorate.ops.repair.session import Session
from quorate.ops.repair.view import FULL_SHARE, Node, RepairError, UnavailableError, View, labels, reasons
from quorate.proto import rpc_pb2 as pb

KEEP_REVISIONS = 10_000
RECENT_S = 5.0  # history that is never compacted, because reads and watches in flight need it
MAX_OBSERVED_S = 60.0  # a period up to this length is measured by waiting, which needs no timestamps
TIGHT_SHARE = 0.8  # of the quota; above it, the default history is shortened and smaller gains count
HANDOVER_BYTES = 10_000_000  # a smaller database blocks its member for less time than a leader transfer takes
HEALTH_WAIT_S = 60.0  # for a member that was just defragmented to catch up
QUIET_WAIT_S = 3.0  # a longer wait for free pages is reported
SAMPLES = 3  # a single sample of the revisions may fall between a write and the update of the applied index

DONE, SKIPPED, WARNING, PROBLEM, STARTED = "done", "skipped", "warning", "problem", "started"

_COMPACTION_STEPS = "etcd_debugging_mvcc_db_compaction_pause_duration_milliseconds_count"
_CALLS = ("grpc_server_started_total", "grpc_server_handled_total")


@dataclass(frozen=True)
class Options:
    """`keep_s` and `keep_revisions` are both honored. If neither is set, the default applies."""

    keep_s: float | None = None
    keep_revisions: int | None = None
    compacts: bool = True
    timeout_s: float = 600.0
    dry_run: bool = False


@dataclass(frozen=True)
class Event:
    """Something that a round did, would do, skipped or could not do."""

    action: str  # compact, move-leader, defragment, disarm or check
    outcome: str
    message: str
    member: str = ""


def gains_enough(node: Node, has_alarm: bool) -> bool:
    """Return whether defragmenting a member is worth its cost."""
    free = node.size - node.in_use
    if node.quota and node.size >= TIGHT_SHARE * node.quota:
        # Defragmentation also packs half-empty pages, which count as in use. It is the last resort for a full member.
        return free >= node.quota * DEFRAG_GAIN_PERCENT / 100 or (has_alarm and not node.has_room)
    least = min(FRAGMENTED_BYTES, node.quota * DEFRAG_GAIN_PERCENT / 100) if node.quota else FRAGMENTED_BYTES
    return free >= max(least, node.size * FRAGMENTED_PERCENT / 100)


def _frees_pages(before: Node, now: Node, is_urgent: bool) -> bool:
    """Return whether a member has compacted between two samples, or a snapshot has kept its free pages in use.

    Near the quota, snapshots do not count: the backup agent's are not paced then, and another may never end.
    """
    if now.in_use < before.in_use:
        return True
    if not before.metrics or not now.metrics:
        return False
    started, ended = (before.metrics.parts(name, "grpc_method").get("Snapshot", 0) for name in _CALLS)
    return now.metrics.value(_COMPACTION_STEPS) > before.metrics.value(_COMPACTION_STEPS) or (
        started > ended and not is_urgent
    )


class Round:
    """Runs once. `view` is the latest state of the cluster."""

    def __init__(self, session: Session, options: Options, report: Callable[[Event], None]) -> None:
        self._session = session
        self._options = options
        self._report = report
        self._compacted = 0  # the revision up to which the history is known to be compacted
        self._would_compact = False
        self._is_settled = False
        self.view = View()

    async def run(self) -> None:
        """Raises RepairError or EtcdError."""
        await self._refuse_if_diverged()
        for node in self._unhealthy():
            if node.status is None:
                self._report(Event("check", WARNING, f"{node.label} was not checked: {node.error}.", node.label))
        if self._options.compacts:
            await self._compact()
        if not self._options.dry_run and not self._is_settled:
            await self._settle()
        await self._defragment_all()
        await self._disarm()

    async def _look(self) -> View:
        self.view = await self._session.view()
        self.view.refuse_if_corrupt()
        return self.view

    async def _refuse_if_diverged(self) -> None:
        lasting: set[tuple[int, int]] | None = None
        for _ in range(SAMPLES):
            statuses = [each.status for each in (await self._look()).voters() if each.status]
            missing = set(missing_revisions(statuses).items())
            lasting = missing if lasting is None else lasting & missing
            if not lasting:
                return
            await self._session.sleep()
        raise RepairError(
            "members have different revisions at the same applied index. Compacting now would delete the history that "
            "is needed to compare them. See `quorate doctor --explain corrupt`"
        )

    # -- Compaction

    async def _compact(self) -> None:
        options, leader = self._options, self.view.coordinator()
        assert leader.status is not None
        newest = leader.status.header.revision
        known = leader.metrics.value(COMPACT_REVISION) if leader.metrics else 0
        self._compacted = before = max(int(known), 1)
        is_default = options.keep_s is None and options.keep_revisions is None
        keep = KEEP_REVISIONS if is_default else options.keep_revisions or 0
        wait_s = max(options.keep_s or 0, RECENT_S)
        if wait_s > MAX_OBSERVED_S:
            then = await self._revision_before(wait_s)
            if then is None:
                return
            keep, wait_s = max(keep, newest - then), RECENT_S
        if newest - keep <= before and not (is_default and newest > before and self._is_tight()):
            self._report(
                Event("compact", SKIPPED, f"Nothing to compact: {max(newest - before, 0):,} revisions are kept.")
            )
            return
        if options.dry_run:
            self._plan_compaction(newest - keep, is_default and self._is_tight())
            return
        self._report(Event("compact", STARTED, f"Compacting in {wait_s:g} s, so that the newest history is kept."))
        await self._session.sleep(wait_s)  # afterward, `newest` is old enough
        await self._compact_to(newest - keep)
        while is_default and self._is_tight() and self._compacted < newest:
            keep = (newest - self._compacted) // 4
            await self._compact_to(newest - keep)
        why = ", because more would nearly fill the quota" if is_default and keep < KEEP_REVISIONS else ""
        self._report(
            Event("compact", DONE, f"Compacted to revision {self._compacted}, keeping {keep:,} revisions{why}.")
        )

    def _plan_compaction(self, revision: int, is_tight: bool) -> None:
        self._would_compact = True
        text = f"Would compact to revision {revision}."
        if is_tight:
            text = f"Would compact until the data fits the quota, if necessary all but the last {RECENT_S:g} seconds."
        self._report(Event("compact", DONE, text))

    async def _revision_before(self, age_s: float) -> int | None:
        leader = self.view.coordinator()
        try:
            return await self._session.revision_before(leader, age_s)
        except UnknownTimeError:
            text = "Not compacted: no revision of that age is on record."
            if leader.is_quorate:
                self._report(Event("compact", SKIPPED, text))
            else:
                advice = "Upstream etcd stores no timestamps; use --keep-revisions instead of --keep."
                self._report(Event("compact", PROBLEM, f"{text} {advice}"))
            return None

    def _is_tight(self) -> bool:
        return any(each.quota and each.in_use >= TIGHT_SHARE * each.quota for each in self.view.voters())

    async def _compact_to(self, revision: int) -> None:
        if revision <= self._compacted:
            return
        # Freed pages count as in use until the next commit. Under NOSPACE only a second compaction causes one.
        for each in range(max(revision - 1, self._compacted + 1), revision + 1):
            request = pb.CompactionRequest(revision=each, physical=True)
            try:
                with suppress(CompactedError):
                    await self._session.call(self.view.coordinator(), methods.COMPACT, request, self._options.timeout_s)
            except PermissionDeniedError:
                raise
            except EtcdError as error:
                raise RepairError(f"failed to compact to revision {each}: {error}. Run the command again") from None
        self._compacted = revision
        await self._look()
        await self._settle()  # the response covers one member only

    async def _settle(self) -> None:
        """Wait until the sizes in use are final. A paced compaction or snapshot can delay that for minutes."""
        self._is_settled, is_reported = True, False
        begun_s = self._session.now_s()
        while (waited_s := self._session.now_s() - begun_s) < self._options.timeout_s:
            before = {each.id: each for each in self.view.nodes}
            await self._session.sleep()
            await self._look()
            is_urgent = self._is_tight() or bool(self.view.alarms(pb.NOSPACE))
            busy = [each for each in self.view.nodes if _frees_pages(before.get(each.id, each), each, is_urgent)]
            if not busy:
                return
            if waited_s >= QUIET_WAIT_S and not is_reported:
                is_reported = True
                self._report(Event("check", STARTED, f"Waiting for a compaction or a snapshot on {labels(busy)}."))
        self._report(Event("check", WARNING, "A compaction or a snapshot is still running, and may free more space."))

    # -- Defragmentation

    async def _defragment_all(self) -> None:
        finished: set[int] = set()
        while self._candidates(finished):
            if not await self._wait_until_healthy(HEALTH_WAIT_S if finished else 0):
                return
            if candidates := self._candidates(finished):
                node = min(candidates, key=lambda each: each.id == self.view.leader_id)
                finished.add(node.id)
                await self._defragment(node)
        if self._would_compact:
            self._report(Event("defragment", SKIPPED, "The compaction may make more members worth defragmenting."))
        elif not finished:
            self._report(Event("defragment", SKIPPED, "No member has enough free space to be worth defragmenting."))

    def _candidates(self, finished: set[int]) -> list[Node]:
        """Learners are left out, because they do not serve the request."""
        has_alarm = bool(self.view.alarms(pb.NOSPACE))
        return [
            each
            for each in self.view.voters()
            if each.status and each.id not in finished and gains_enough(each, has_alarm)
        ]

    def _unhealthy(self) -> list[Node]:
        return [each for each in self.view.nodes if not each.healthy and (each.is_voter or each.endpoint)]

    async def _wait_until_healthy(self, wait_s: float) -> bool:
        """Wait until all members are healthy and none is being defragmented, for example by another command."""
        begun_s = self._session.now_s()
        while True:
            unhealthy = self._unhealthy()
            busy = [
                each for each in self.view.nodes if each.metrics and each.metrics.value("etcd_disk_defrag_inflight")
            ]
            if not unhealthy and not busy:
                return True
            if self._options.dry_run or self._session.now_s() - begun_s >= (
                self._options.timeout_s if busy else wait_s
            ):
                why = (
                    f"{labels(busy)} is being defragmented"
                    if busy
                    else f"not all members are healthy: {reasons(unhealthy)}"
                )
                self._report(Event("defragment", PROBLEM, f"Defragmentation was stopped, because {why}."))
                return False
            await self._session.sleep()
            await self._look()

    async def _defragment(self, node: Node) -> None:
        name, size = node.label, human_bytes(node.size)
        if self._options.dry_run:
            text = f"Would defragment {name}: {size}, of which {human_bytes(node.in_use)} are in use."
            self._report(Event("defragment", DONE, text, name))
            return
        blocks = not node.is_quorate and node.in_use >= HANDOVER_BYTES
        if blocks and node.id == self.view.leader_id and len(self.view.voters()) > 1:
            successor = await self._session.move_leader(self.view)
            self._report(Event("move-leader", DONE, f"Moved leadership from {name} to {successor.label}.", name))
        self._report(Event("defragment", STARTED, f"Defragmenting {name} ({size}).", name))
        try:
            await self._session.call(node, methods.DEFRAGMENT, pb.DefragmentRequest(), self._options.timeout_s)
        except PermissionDeniedError:
            raise
        except EtcdError as error:
            raise RepairError(
                f"failed to defragment {name}: {error}. It may still be at work, so no other member was started. Check "
                "its log and its free disk space, or raise --step-timeout"
            ) from None
        after = (await self._look_again()).node(node.id)
        result = f" to {human_bytes(after.size)}" if after and after.status else ""
        self._report(Event("defragment", DONE, f"Defragmented {name} from {size}{result}.", name))

    async def _look_again(self) -> View:
        """Like `_look`, but tolerate an election."""
        until_s = self._session.now_s() + HEALTH_WAIT_S
        while self._session.now_s() < until_s:
            with suppress(UnavailableError):
                return await self._look()
            await self._session.sleep()
        return await self._look()

    # -- Alarms

    async def _disarm(self) -> None:
        view = self.view
        alarms = view.alarms(pb.NOSPACE)
        if self._options.dry_run:
            if alarms:
                self._report(Event("disarm", DONE, "Would disarm NOSPACE if every member then has room."))
            return
        lacking = [each for each in view.nodes if not each.has_room and (each.status or (alarms and each.endpoint))]
        for node in lacking:
            if alarms or node.quota:
                self._report(Event("check", PROBLEM, self._why_full(node), node.label))
        for node in view.nodes:
            if node.has_room and node.quota and node.in_use >= TIGHT_SHARE * node.quota:
                self._report(Event("check", WARNING, self._why_used(node, "nearly fill"), node.label))
        if alarms and lacking:
            self._report(Event("disarm", PROBLEM, "NOSPACE stays active, so the cluster still rejects writes."))
        elif alarms:
            for alarm in alarms:
                await self._session.disarm(view, alarm)
                owner = view.node(alarm.memberID)
                name = owner.label if owner else f"{alarm.memberID:x}"
                text = f"Disarmed NOSPACE of {name if owner else f'the former member {name}'}."
                self._report(Event("disarm", DONE, text, name))
            await self._look()

    def _why_full(self, node: Node) -> str:
        name = node.label
        if node.status is None:
            return f"The size of {name} is unknown ({node.error}). Start it, or run `quorate member replace`."
        if not node.quota:
            return f"The quota of {name} is unknown. If it has room, run `etcdctl alarm disarm`."
        used = f"{human_bytes(node.in_use)} of {human_bytes(node.quota)}"
        if node.in_use < FULL_SHARE * node.quota:
            learner = " Only autopilot defragments a running learner: set --autopilot on all members, or replace it."
            advice = "" if node.is_voter else learner
            return f"The database file of {name} fills its quota, although only {used} are in use.{advice}"
        return self._why_used(node, "fill")

    def _why_used(self, node: Node, verb: str) -> str:
        options, name, used = self._options, node.label, f"{human_bytes(node.in_use)} of {human_bytes(node.quota)}"
        if not options.compacts or options.keep_s is not None or options.keep_revisions is not None:
            return (
                f"Keys and their history {verb} the quota of {name} ({used}). Run `quorate maintain` without options "
                "to keep less history."
            )
        return (
            f"Live keys {verb} the quota of {name} ({used}). Delete keys (see `quorate du`) or raise "
            "--quota-backend-bytes, then run this command again."
        )
