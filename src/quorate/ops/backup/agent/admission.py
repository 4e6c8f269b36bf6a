"""Decides which history a cluster may write to, and remembers a refusal.

A refused cluster cannot be recognized for ever: once it has passed the archive's revision and compacted, it looks like
the right cluster after a gap. So after a refusal, a cluster must have the last archived change to continue.
"""

from __future__ import annotations

import os
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Final

from quorate.ops.backup.agent.lineage import Fit, Position
from quorate.ops.backup.agent.settings import AgentSettings
from quorate.ops.backup.catalog import History, is_written
from quorate.ops.backup.errors import RefusedError, StoreError
from quorate.ops.backup.journal import write_refusal
from quorate.ops.backup.objects import ENCRYPTED, history_cluster, history_name, history_number, now_us
from quorate.ops.backup.records import Head, Refusal
from quorate.ops.backup.succession import latest, went_on_after
from quorate.server.boot.dirs import ORIGIN

ORIGIN_LENGTH_MAX: Final = 200


def tip_of(history: History) -> Head:
    """Return the head to continue from. If the heads are lost, derive one from the listing."""
    if history.head.revision or not history.snapshots:
        return history.head
    unknown = ["an unknown key"] if history.snapshots[-1].name.endswith(ENCRYPTED) else []
    return replace(history.head, revision=history.revision, recipients=history.head.recipients or unknown)


class Admission:
    """The attempts of one agent process. Methods block, and raise RefusedError or another ArchiveError."""

    def __init__(self, settings: AgentSettings) -> None:
        self._settings = settings
        self._refused: dict[str, int] = {}  # for each history, its `seen_us` at the last refusal

    def admit(self, histories: Sequence[History], position: Position, fits: Mapping[str, Fit]) -> tuple[str, Head]:
        """Return the history to write to, and its tip. A new one has revision 0."""
        if not histories:
            return history_name(1, position.cluster_id), Head()
        last, steady_us = latest(histories), max(each.steady_us for each in histories)
        self._refuse_plaintext(last)
        own = [each for each in histories if history_cluster(each.name) == position.cluster_id]
        own.sort(key=lambda each: (-each.seen_us, -history_number(each.name)))
        for history in own:
            fit = fits[history.name]
            needs_proof = history is not own[0] or history.name in self._refused or _was_refused(last, position)
            if not fit.objection and (fit.is_proven or not needs_proof):
                self._refuse_plaintext(history)
                self._refused.clear()
                tip = replace(tip_of(history), steady_us=steady_us, begun_us=history.begun_us)
                return history.name, tip if history is last else replace(tip, resumed_us=steady_us + 1)
        self._check_new_history(histories, position, fits[last.name].objection)
        name = history_name(history_number(histories[-1].name) + 1, position.cluster_id)
        return name, Head(keep=last.head.keep, steady_us=steady_us, clock_us=last.head.clock_us)

    def _check_new_history(self, histories: Sequence[History], position: Position, objection: str) -> None:
        """A cluster starts a new history only if somebody restored it, and the archived cluster has stopped."""
        last, origin = latest(histories), ""
        if folder := self._settings.member_dir:
            with suppress(FileNotFoundError), open(f"{folder}/{ORIGIN}", errors="replace") as file:
                origin = file.read(ORIGIN_LENGTH_MAX)
        is_restored = origin.partition("\n")[0].strip() in [each.name for each in histories]
        if is_restored and went_on_after(histories, origin):
            is_restored, objection = False, f"its history {last.name} went on after this member was restored"
        if not (self._settings.new_history or is_restored):
            self._remember(histories, position)
            why = objection or "a cluster with this ID was refused before, and this one lacks the last archived change"
            raise RefusedError(
                f"the archive {last.store.url} is not this cluster's: {why}. If this cluster has lost its data, "
                "restore it with `quorate restore`. If it replaces the archived one, start `quorate backup run` with "
                "--new-history once; the old backups are kept. Otherwise use another URL"
            )
        if is_written(last):
            if is_restored:  # it must not get in while that cluster restarts
                os.unlink(f"{folder}/{ORIGIN}")
            raise RefusedError(
                f"the archive {last.store.url} is in use: another cluster is writing to its history {last.name}. "
                "Stop that cluster's agent, or use another URL"
            )

    def _remember(self, histories: Sequence[History], position: Position) -> None:
        last = latest(histories)
        is_idle = self._refused.get(last.name, last.seen_us) == last.seen_us
        self._refused = {each.name: each.seen_us for each in histories}
        # A separate agent with a mistyped URL exits, and should leave nothing behind.
        if is_idle and (self._settings.supervised or history_cluster(last.name) == position.cluster_id):
            cluster_id, agent = f"{position.cluster_id:x}", self._settings.name
            refusal = Refusal(cluster_id, position.history_id, position.revision, now_us(), agent)
            with suppress(StoreError):  # the refusal is the more important error
                write_refusal(last.store, last.name, last.head, refusal)

    def _refuse_plaintext(self, history: History) -> None:
        if not self._settings.recipients and (recipients := tip_of(history).recipients):
            raise RefusedError(
                f"the archive {history.store.url} is encrypted to {', '.join(recipients)}, and this agent has no "
                "recipient; add one, or use another URL for unencrypted backups"
            )


def _was_refused(history: History, position: Position) -> bool:
    return any(
        each.cluster_id == f"{position.cluster_id:x}" and not position.has_other_id(each.history_id)
        for each in history.refusals
    )
