"""Starts a writer: reads the archive, applies for admission, and writes the first head.

An agent that has seen a history does not take its absence for an empty archive until ABSENCE_S have passed. It then
refills the history under the same name, and records the snapshots that are lost. It does not wait to leave such a
substitute for the archive itself.

The agent is in one of four states: it uses the ARCHIVE or a SUBSTITUTE for it, or either of them is absent. These
events change the state as `_NEXT` says, and an event that it does not list is a bug:

    MISSED      the store lacks what the agent has seen in it
    WRITTEN     this agent or another one writes to the store
    GAVE_UP     after ABSENCE_S, a writer for the store that is there replaces the old writer
    RECOGNIZED  such a writer starts earlier, because that store is the archive (see `may_replace`)
"""

from contextlib import suppress
from dataclasses import replace
from typing import Final, NamedTuple

from quorate.interfaces import Log
from quorate.ops.backup.agent import continuity
from quorate.ops.backup.agent.admission import Admission, tip_of
from quorate.ops.backup.agent.continuity import Fit
from quorate.ops.backup.agent.listing_lag import wait_until_served
from quorate.ops.backup.agent.settings import ABSENCE_S, CALLER, AgentSettings
from quorate.ops.backup.agent.snapshot_limit import SnapshotLimit
from quorate.ops.backup.agent.writer import Writer
from quorate.ops.backup.archive import Archive
from quorate.ops.backup.catalog import ArchiveHistory, history_names, load_history, read_tip
from quorate.ops.backup.errors import ArchiveError, FullError, ReplacedError, StoreError
from quorate.ops.backup.journal import OVERLAP_US, newest_head, read_heads
from quorate.ops.backup.policy import is_shorter, parse_policy
from quorate.ops.backup.records import Head, horizon_name
from quorate.ops.backup.retention import prune
from quorate.ops.backup.store import Store
from quorate.ops.probe.access import Access

ARCHIVE, NO_ARCHIVE, SUBSTITUTE, NO_SUBSTITUTE = "archive", "no archive", "substitute", "no substitute"
MISSED, WRITTEN, GAVE_UP, RECOGNIZED = "missed", "written", "gave up", "recognized"
_NEXT: Final = {
    ARCHIVE: {MISSED: NO_ARCHIVE, WRITTEN: ARCHIVE},
    NO_ARCHIVE: {MISSED: NO_ARCHIVE, WRITTEN: ARCHIVE, GAVE_UP: SUBSTITUTE, RECOGNIZED: ARCHIVE},
    SUBSTITUTE: {MISSED: NO_SUBSTITUTE, WRITTEN: SUBSTITUTE},
    NO_SUBSTITUTE: {MISSED: NO_SUBSTITUTE, WRITTEN: SUBSTITUTE, GAVE_UP: SUBSTITUTE, RECOGNIZED: ARCHIVE},
}


class Tip(NamedTuple):
    """A history, and how far it has got."""

    history: str
    head: Head


class Starter:
    """Starts the writers of one agent process. Methods raise ArchiveError, EtcdError or OSError."""

    def __init__(self, access: Access, store: Store, settings: AgentSettings, log: Log) -> None:
        self._access = access
        self._store = store
        self._host = store.host
        self._settings = settings
        self._log = log
        self._admission = Admission(store, settings)
        self._snapshot_limit = SnapshotLimit()
        self._state, self._since_s = ARCHIVE, 0.0
        self._left = ""  # with a substitute: the anchor in the archive that the agent has left
        # The last start without a previous writer may have been on a bare mount point. These describe that start:
        self._unwritten_us = range(0)  # from the last upload to the store, until this agent began to write there
        self._earliest = 0, 0  # the revision and time at which it began to follow its cluster

    def _note(self, event: str) -> None:
        assert event in _NEXT[self._state], f"the event {event!r} cannot happen in the state {self._state!r}"
        if (state := _NEXT[self._state][event]) != self._state:
            self._state, self._since_s = state, self._host.monotonic()

    def note_presence(self) -> None:
        """Note that this agent or another one is writing to the archive."""
        self._note(WRITTEN)

    def _has_waited(self, wait_s: float = ABSENCE_S) -> bool:
        """Note that the archive is absent, and return whether that has lasted long enough."""
        self._note(MISSED)
        return self._host.monotonic() >= self._since_s + wait_s

    def may_replace(self, writer: Writer) -> bool:
        """Return whether to apply to the store that has taken the place of a writer's. This blocks."""
        if self._has_waited() or (self._state == NO_SUBSTITUTE and self._store.exists(self._left)):
            return True
        tips, own = {name: read_tip(self._store, name) for name in history_names(self._store)}, writer.written
        tip = tips.get(writer.history, Head())
        is_mounted_late = tip.writer != own.writer and any(t.clock_us in self._unwritten_us for t in tips.values())
        # If this agent was paused, the retention of another may have deleted its anchor.
        return is_mounted_late or (tip.revision >= own.revision and tip.steady_us > own.steady_us + OVERLAP_US)

    async def start(self, seen: Tip, previous: Writer | None) -> Writer:
        """Return a new writer. `seen` is what the agent last saw, and `previous` a writer whose store is absent."""
        (history, tip), histories = await self._admit(seen, previous)
        writer = Writer(self._store, self._snapshot_limit, self._settings, history, tip)
        if tip.keep and is_shorter(parse_policy(writer.head.keep), parse_policy(tip.keep)):
            text = "the retention policy is shorter than the previous agent's; older backups will be deleted"
            self._log.warn(CALLER, text, previous=tip.keep, agent=tip.agent, now=writer.head.keep)
        try:
            await writer.start()
        except FullError:
            await prune_full_store(writer)
            await writer.start()
        await self._host.in_thread(_confirm, writer, histories, previous)
        writer.kept = [snapshot.name for each in histories if each.name == history for snapshot in each.snapshots]
        if (history, tip.begun_us) == (seen.history, seen.head.begun_us) and (previous or not tip.revision):
            await self._record_loss(writer, [*(previous.kept if previous else []), seen.head.snapshot])
        self._unwritten_us = range(
            max([0, *[each.head.clock_us for each in histories]]) + 1, 0 if previous else self._host.now_us()
        )
        if previous is not None:
            self._note(GAVE_UP if self._host.monotonic() >= self._since_s + ABSENCE_S else RECOGNIZED)
            self._left = previous.store.anchor
            self._log.warn(CALLER, "the store at the archive's URL has changed; using the one that is there now")
        about = {"archive": self._store.url, "history": history, "encrypted": bool(self._settings.recipients)}
        self._log.info(CALLER, "backing up", **about, keep=writer.head.keep)
        if tip.replaces and not tip.writer:
            self._log.info(CALLER, "started a new history; `quorate backup prune` prunes the old one", old=tip.replaces)
        self._warn_of_recipients(tip)
        return writer

    def _warn_of_recipients(self, tip: Head) -> None:
        if self._settings.plaintext is False and not self._settings.recipients:
            self._log.warn(CALLER, "the recipient is empty, so the archive stays unencrypted; set a public key or none")
        elif tip.snapshot and self._settings.recipients and not tip.recipients:
            self._log.warn(CALLER, "the archive's earlier objects stay unencrypted until retention deletes them")
        elif tip.recipients not in ([], self._settings.recipients):
            text = "the recipients differ from the previous agent's; a restore of earlier points needs the earlier key"
            self._log.warn(CALLER, text, previous=tip.recipients, agent=tip.agent, now=self._settings.recipients)

    async def _record_loss(self, writer: Writer, snapshots: list[str]) -> None:
        """Have the snapshots that a store lacks reported, unless the cluster still has all of their revisions."""
        async with self._access.client() as client:
            if not writer.revision or await continuity.is_compacted(client, writer.revision):
                await writer.record_loss(snapshots)

    def _recall(self, fit: Fit, tip: Head, previous: Writer) -> Fit:
        """Object to a history that was ahead when the agent began. The cluster may have passed it and compacted."""
        (revision, time_us), is_unrelated = self._earliest, tip.begun_us != previous.head.begun_us
        was_ahead = tip.revision > revision and tip.clock_us < time_us
        if is_unrelated and was_ahead and not fit.is_proven and not fit.objection:
            return Fit(f"it has revision {tip.revision}, and the cluster was at {revision} after that")
        return fit

    async def _admit(self, seen: Tip, previous: Writer | None) -> tuple[Tip, list[ArchiveHistory]]:
        """Return what to continue from, and the histories that the store has."""
        while True:
            async with self._access.client() as client:
                await continuity.position_of(client)  # a cluster that is down should cost no requests to the store
                names = await self._host.in_thread(history_names, self._store)
                histories = [await self._host.in_thread(_load_chosen, self._store, name) for name in names]
                tips = {each.name: await self._host.in_thread(tip_of, each) for each in histories}
                position = await continuity.position_of(client)  # after the tips, because another agent may be writing
                fits = {name: await continuity.fit_of(client, position, name, tip) for name, tip in tips.items()}
                is_emptied = seen.head.revision and not any(each.revision for each in tips.values())
                refills = is_emptied and not await continuity.divergence(client, position, *seen)
            if previous is None:
                self._wait_if_absent(seen, tips)
                self._earliest = position.revision, self._host.now_us()
            else:
                fits = {name: self._recall(fits[name], each, previous) for name, each in tips.items()}
            drops_encryption = seen.head.recipients and not self._settings.recipients
            if refills and seen.head.is_at(position.address) and not (self._admission.has_rival or drops_encryption):
                tip = Tip(seen.history, _emptied(seen.head))
            else:
                tip = Tip(*await self._host.in_thread(self._admission.admit, histories, position, fits))
            # That can take seconds, in which another agent may have started a history, even one of the same name.
            horizon = horizon_name(tip.history)
            is_unlisted = tip.history not in names and await self._host.in_thread(self._store.exists, horizon)
            if is_unlisted and not self._has_waited():
                await self._host.in_thread(self._host.sleep, 1)
            elif await self._host.in_thread(history_names, self._store) == names:
                return tip, histories

    def _wait_if_absent(self, seen: Tip, tips: dict[str, Head]) -> None:
        """For a while, raise ReplacedError if the store lacks what an agent without a writer has seen in it."""
        if self._admission.has_rival:  # the other cluster must have the time to refill its archive
            if any(each.revision for each in tips.values()):
                self.note_presence()
            elif not self._has_waited(3 * ABSENCE_S):
                raise ReplacedError(self._store.url, "the history of the other cluster is missing")
        elif tips.get(seen.history, Head()).revision < seen.head.revision and not self._has_waited():
            raise ReplacedError(self._store.url, f"revision {seen.head.revision} of {seen.history} is missing")


def _load_chosen(store: Store, name: str) -> ArchiveHistory:
    return load_history(store, name).chosen()


def _emptied(last: Head) -> Head:
    """Return the head of a history that has lost all objects. It goes on, so that the old ones can be copied back."""
    head = Head(keep=last.keep, addresses=last.addresses, begun_us=last.begun_us, history_id=last.history_id)
    return replace(head, steady_us=last.steady_us, clock_us=last.clock_us)


def _confirm(writer: Writer, histories: list[ArchiveHistory], previous: Writer | None) -> None:
    """Withdraw a writer's first head if the store has changed since the admission, when it had `histories`."""
    wait_until_served(writer.store, writer.store.anchor)
    newest = next((each.head for each in histories if each.name == writer.history), Head())
    names = {each.name for each in histories}.symmetric_difference(history_names(writer.store)) - {writer.history}
    others = [each for each in read_heads(writer.store, writer.history, []) if each.writer != writer.head.writer]
    revision = newest_head(others).revision
    is_other = revision < newest.revision or (revision and all(each.writer != newest.writer for each in others))
    writer.store.check()
    if names or is_other or (previous is not None and writer.store.exists(previous.store.anchor)):
        with suppress(StoreError):
            writer.store.delete([writer.store.anchor])
        raise ReplacedError(writer.store.url, "it has changed while the agent was starting")


async def prune_full_store(writer: Writer) -> None:
    """Apply the policy to a full store, in which the snapshot for a test restore may not fit."""
    with suppress(ArchiveError):  # the failed write is the error to report
        history = await writer.host.in_thread(load_history, writer.store, writer.history)
        policy = parse_policy(writer.head.keep)
        await writer.host.in_thread(prune, Archive(writer.store), history, policy, writer.now())
