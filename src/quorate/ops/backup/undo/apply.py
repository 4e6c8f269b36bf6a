"""Writes a plan, one transaction at a time. Each compares the mod revisions of its keys with those in the plan.

A client cannot ask for --max-txn-ops and --max-request-bytes, so the limits start at etcd's defaults and are lowered
when a transaction is refused. Transactions are not nested, because that would need a --max-txn-ops of at least 2.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Iterator
from typing import Final

from quorate import errors
from quorate.client import ops
from quorate.client.aio import Client
from quorate.client.errors import EtcdError, LeaseLostError
from quorate.ops.backup.undo.plan import ACTIONS, DELETE, Keys, Plan, Step
from quorate.ops.backup.undo.scope import Progress
from quorate.ops.backup.undo.source import UndoError
from quorate.ops.keys.history import OPS_MAX, REQUEST_BYTES
from quorate.proto import rpc_pb2 as pb

CHANGED: Final = "changed"
LEASE_ENDED: Final = "lease_ended"
TOO_LARGE: Final = "too_large"

WRITE_TIMEOUT_S: Final = 30.0
ATTEMPTS: Final = 5
PAUSE_S: Final = 0.5


class Applier:
    """Writes a plan. The public attributes are valid even if `run` fails or is canceled."""

    def __init__(self, plan: Plan) -> None:
        self.revision_before = 0  # the revision before the first write; 0 as long as nothing can have been written
        self.written = dict.fromkeys(ACTIONS, 0)
        self.skipped = {reason: Keys() for reason in (CHANGED, LEASE_ENDED, TOO_LARGE)}
        self.in_doubt = False  # a transaction that is not counted in `written` may have been applied
        self.lease = 0  # the new lease, if the plan needs one
        self._plan = plan
        self._ended_leases: set[int] = set()
        self._ops_max = OPS_MAX
        self._bytes_max = REQUEST_BYTES

    @property
    def has_written(self) -> bool:
        """Whether the cluster may have been changed."""
        return self.in_doubt or any(self.written.values())

    async def prepare(self, client: Client) -> None:
        """Set `revision_before`. Raises EtcdError and UndoError."""
        plan = self._plan
        header = (await client.range(plan.scope.probe, count_only=True)).header
        if header.cluster_id != plan.cluster_id or header.revision < plan.revision:
            raise UndoError("the endpoints now lead to another cluster than the one that the plan was made for")
        if plan.lease_ttl_s and plan.lease_ended.count:
            self.lease = (await client.lease_grant(plan.lease_ttl_s)).ID
        self.revision_before = header.revision

    async def run(self, client: Client, progress: Progress) -> None:
        """Write all steps. Raises EtcdError."""
        done = 0
        steps = (step._replace(lease=self.lease) if step.needs_lease else step for step in self._plan.steps())
        for batch in self._batches(steps):
            await self._write(client, batch)
            done += sum(step.size for step in batch)
            progress("Writing", done, self._plan.size)

    def _batches(self, steps: Iterable[Step]) -> Iterator[list[Step]]:
        batch: list[Step] = []
        size = 0
        for step in steps:
            if batch and (len(batch) >= self._ops_max or size + step.size > self._bytes_max):
                yield batch
                batch, size = [], 0
            batch.append(step)
            size += step.size
        if batch:
            yield batch

    async def _write(self, client: Client, batch: list[Step]) -> None:
        for step in batch:
            if step.lease in self._ended_leases:
                self.skipped[LEASE_ENDED].add(step.key)
        batch = [step for step in batch if step.lease not in self._ended_leases]
        try:
            while batch and not await self._commit(client, batch):
                batch = await self._still_valid(client, batch)
                self.in_doubt = False
        except EtcdError as error:
            for part in self._split(batch, error):
                await self._write(client, part)
            return
        self.in_doubt = False
        for step in batch:
            self.written[step.action] += 1

    async def _commit(self, client: Client, batch: list[Step]) -> bool:
        """Return whether the comparisons held. They make it safe to retry a transaction whose outcome is unknown."""
        compares = [ops.mod_revision(step.key, "=", step.seen) for step in batch]
        writes = [ops.delete(s.key) if s.action == DELETE else ops.put(s.key, s.value, lease=s.lease) for s in batch]
        attempt = 0
        while True:
            attempt += 1
            was_in_doubt, self.in_doubt = self.in_doubt, True
            try:
                return (await client.txn(compares, writes, timeout_s=WRITE_TIMEOUT_S)).succeeded
            except EtcdError as error:
                self.in_doubt = was_in_doubt or error.maybe_applied
                if attempt == ATTEMPTS or not (error.maybe_applied or error.text == errors.TOO_MANY_REQUESTS.text):
                    raise
            await asyncio.sleep(attempt * PAUSE_S)

    async def _still_valid(self, client: Client, batch: list[Step]) -> list[Step]:
        """Return the steps whose keys have not changed since the plan, and account for the others."""
        reads = [pb.RequestOp(request_range=pb.RangeRequest(key=step.key)) for step in batch]
        response = await client.txn([], reads, timeout_s=WRITE_TIMEOUT_S)
        valid = []
        for step, found in zip(batch, response.responses, strict=True):
            now = next(iter(found.response_range.kvs), None)
            wanted = None if step.action == DELETE else (step.value, step.lease)
            if (now.mod_revision if now else 0) == step.seen:
                valid.append(step)
            elif (now and (now.value, now.lease)) == wanted:  # by an earlier attempt, or by another client
                self.written[step.action] += 1
            else:
                self.skipped[CHANGED].add(step.key)
        return valid

    def _split(self, batch: list[Step], error: EtcdError) -> Iterable[list[Step]]:
        """Return smaller batches to try instead of one that was refused. Raises `error` if that cannot help."""
        too_large = error.text == errors.REQUEST_TOO_LARGE.text or "larger than max" in error.text
        half = len(batch) // 2
        if too_large and half:
            self._bytes_max = min(self._bytes_max, sum(step.size for step in batch) // 2)
        elif error.text == errors.TOO_MANY_OPS.text and half:
            self._ops_max = min(self._ops_max, half)
        elif not too_large and not isinstance(error, LeaseLostError):
            raise error
        elif half:
            return [batch[:half], batch[half:]]
        else:
            self.skipped[TOO_LARGE if too_large else LEASE_ENDED].add(batch[0].key)
            if not too_large:
                self._ended_leases.add(batch[0].lease)
            return []
        return self._batches(batch)
