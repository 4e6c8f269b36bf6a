"""Memory budgets: how much memory clients can make a member hold, by purpose.

An exhausted budget delays or refuses only requests that need more of that budget. /metrics reports each budget's use,
limit and rejections. Under a memory limit the budgets are small, so some of them borrow from a `Pool`. Without one,
the budget for proposals borrows from that for requests.
"""

from quorate._typing import Callable
from quorate.errors import RESOURCE_EXHAUSTED, RpcError
from quorate.sched import limit_table, limits
from quorate.sched.limit_actions import REFUSED, LimitActions
from quorate.sched.limit_table import Limit


class Holder:
    """A connection that holds requests, and can give some up for a connection that holds less."""

    def __init__(self) -> None:
        self.held_bytes = 0

    def shed(self, size: int) -> None:
        """Refuse the newest requests that are not being served, until `size` bytes are free or none is left."""


class Budget:
    """The bytes held for one purpose. Connections add to `used` directly and track their own shares."""

    def __init__(self, declared: Limit, actions: LimitActions) -> None:
        self.declared = declared
        self.actions = actions
        self.name = declared.name
        self.limit = declared.value.number
        self.used = 0
        self.rejections = 0
        self.strict = False  # under a memory limit: clients may exceed this budget by less
        self.clients: dict[str, int] = {}  # bytes taken with `take`, by client address
        self.pool: Pool | None = None  # set if this budget may exceed its limit while the pool has free memory
        self.lender: Budget | None = None  # the budget that covers what this one uses beyond its limit
        self.borrower: Budget | None = None  # the budget that borrows from this one, if there is no pool
        self.holders: dict[Holder, None] = {}  # those with more than RESERVE_BYTES

    def exhausted(self) -> bool:
        """Return whether the limit is reached, and the pool lends nothing more."""
        return not self.has_room(1)

    def has_room(self, size: int) -> bool:
        """Return whether `size` more bytes fit into this budget or the pool."""
        used, borrower = self.used, self.borrower
        if borrower is not None and borrower.used > borrower.limit:
            used += borrower.used - borrower.limit
        return used + size <= self.limit or (self.pool is not None and self.pool.lends(size))

    def can_borrow(self) -> bool:
        """Return whether work that has exhausted this budget may wait in the `lender`.

        With a pool, that is as much as the lender's size, so that reads that fill the pool do not stop a few writes.
        """
        lender = self.lender
        if lender is None:
            return False
        return not lender.exhausted() if self.pool is None else self.used < self.limit + lender.limit

    def may_hold(self, held: int, added: int, connection: limits.Limits) -> bool:
        """Return whether a connection may keep `held` bytes of requests, of which it has just been charged `added`.

        If the budget is exhausted, the connection that holds the most must give up as much.
        """
        if not self.exhausted() or held <= self.request_reserve(connection):
            return True
        largest: Holder | None = None
        for holder in self.holders:
            if holder.held_bytes > held:
                largest, held = holder, holder.held_bytes
        if largest is None:
            return False
        largest.shed(added)
        return largest.held_bytes <= held - added

    def request_reserve(self, connection: limits.Limits) -> int:
        """Return the bytes of requests that a connection may hold although this budget is exhausted."""
        if self.strict and self.used > 2 * self.limit + connection.max_receive_bytes:
            return limits.STRICT_RESERVE_BYTES
        return connection.reserve_bytes + connection.max_receive_bytes

    def backlog(self, usual: int) -> int:
        """Return the unread bytes at which a long response pauses."""
        return 1 if self.strict and self.exhausted() else usual

    def take(self, client: str, size: int, share: int) -> bool:
        """Charge a client `size` bytes, unless that exceeds the limit or the client's `share` of it."""
        if size > 0 and (self.used + size > self.limit or self.clients.get(client, 0) + size > share):
            return False
        self.release(client, -size)
        return True

    def borrow(self, client: str, size: int, share: int) -> bool:
        """Like `take`, but use the pool too. What one client has borrowed does not reduce the others' shares."""
        if self.pool is None:
            return self.take(client, size, share)
        if size > 0 and not self.pool.lends(size):
            guaranteed = sum([min(held, share) for held in self.clients.values()])
            if guaranteed + size > self.limit or self.clients.get(client, 0) + size > share:
                return False
        self.release(client, -size)
        return True

    def release(self, client: str, size: int) -> None:
        """Return bytes that a client has taken."""
        self.used -= size
        left = self.clients.pop(client, 0) - size
        if left > 0:
            self.clients[client] = left

    def note_rejection(self, client: str, action: str = REFUSED, count: int = 1) -> None:
        """Count an action of this budget on a client, by its name in `limit_actions`."""
        self.rejections += count
        self.actions.note(self.declared, action, client, count)

    def reject(self, client: str, action: str = REFUSED) -> RpcError:
        """Count a rejection and return the error for the client."""
        self.note_rejection(client, action)
        setting = (
            "--max-client-memory-bytes" if self.pool is None else "the member's memory limit, or its machine's memory"
        )
        return RpcError(
            RESOURCE_EXHAUSTED,
            f'etcdserver: memory budget "{self.name}" ({self.limit} bytes) or this client\'s share of it is exhausted; '
            f"retry later, request less data per call, or raise {setting}",
        )


class Pool:
    """The memory that all budgets share with the Raft log, under a memory limit. Without one, `limit` is 0.

    Clients come first: the log keeps entries for a lagging follower only in the part that they leave free.
    """

    def __init__(self, budgets: list[Budget]) -> None:
        self.limit = 0
        self.log_bytes = 0  # lent to the Raft log
        self.reclaim: Callable[[], None] | None = None  # asks the Raft log to return them
        self._budgets = budgets

    def free(self) -> int:
        """Return the bytes that clients do not use. The result is negative if their guarantees exceed the pool."""
        free = self.limit
        for budget in self._budgets:
            free -= budget.used
        return free

    def lends(self, size: int) -> bool:
        """Return whether clients may use `size` more bytes. Reclaim the Raft log's part if they have reached it."""
        free = self.free()
        if self.log_bytes > max(free, 0) and self.reclaim is not None:
            self.log_bytes = 0
            self.reclaim()
        return size <= free


class Budgets:
    """The budgets of one member. A `total` other than 0 scales them, in proportion, to that sum."""

    def __init__(
        self, total: int = 0, responses_bytes: int = limits.RESPONSES_BYTES, actions: LimitActions | None = None
    ) -> None:
        actions = actions or LimitActions()
        self.actions = actions
        self.requests = Budget(limit_table.REQUESTS, actions)
        self.unsent = Budget(limit_table.UNSENT_RESPONSES, actions)
        self.responses = Budget(limit_table.RESPONSES, actions)
        self.responses.limit = max(responses_bytes, 0)
        self.watch_revisions = Budget(limit_table.WATCH_REVISIONS, actions)
        self.long_keys = Budget(limit_table.LONG_KEYS, actions)
        self.proposals = Budget(limit_table.PROPOSALS, actions)
        self.token_waits = Budget(limit_table.TOKEN_WAITS, actions)
        self.all = [self.requests, self.unsent, self.responses, self.watch_revisions]
        self.all += [self.long_keys, self.proposals, self.token_waits]
        self.pool = Pool(self.all)
        unscaled = self.total()
        for budget in self.all:
            budget.limit = budget.limit * (total or unscaled) // unscaled

    def total(self) -> int:
        """Return the sum of the limits."""
        return sum([budget.limit for budget in self.all])


class Allocation:
    """Memory that several queues may refer to. It is charged once, for as long as it has any user."""

    def __init__(self, size: int) -> None:
        self.size = size
        self.budget: Budget | None = None  # the budget of its first user
        self.on_release: Callable[[], None] | None = None  # called once, when the last user is removed
        self._users = 0

    def keep(self, budget: Budget) -> None:
        """Add a user."""
        if self._users == 0:
            self.budget = self.budget or budget
            self.budget.used += self.size
        self._users += 1

    def grow(self, size: int) -> None:
        """Change the size."""
        self.size += size
        if self._users and self.budget is not None:
            self.budget.used += size

    def let_go(self) -> None:
        """Remove a user."""
        self._users -= 1
        if self._users == 0 and self.budget is not None:
            self.budget.used -= self.size
            released, self.on_release = self.on_release, None
            if released is not None:
                released()
