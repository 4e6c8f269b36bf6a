"""Writes a plan, after a check that the cluster is still the one that it was made for."""

from quorate.client.aio import Client
from quorate.ops.backup.progress import Progress
from quorate.ops.backup.undo.plan import Plan
from quorate.ops.backup.undo.source import UndoError
from quorate.ops.keys.writer import Step, Writer


class Applier(Writer):
    """Writes a plan."""

    def __init__(self, plan: Plan) -> None:
        super().__init__()
        self.revision_before = 0  # the revision before the first write; 0 as long as nothing can have been written
        self.lease = 0  # the new lease, if the plan needs one
        self._plan = plan
        self._batch: list[Step] = []

    @property
    def has_written(self) -> bool:
        """Whether the cluster may have been changed."""
        return self.in_doubt or any(self.written.values())

    @property
    def has_taken_key(self) -> bool:
        """Whether a key may have been written that another undo would leave out, because a lease has taken it."""
        return self.took_key or (self.in_doubt and any(step.takes_key for step in self._batch))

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
        for batch in self.batches(steps):
            self._batch = batch
            await self.write(client, batch)
            done += sum(step.size for step in batch)
            progress("Writing", done, self._plan.size)
