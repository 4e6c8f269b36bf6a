"""A stand-in for the call that waits for a password check, and the budget that it is charged to."""

from quorate.sched.budget import Budget, Budgets
from tests.unit.api.fakes import FakeCall


class Caller(FakeCall):
    def __init__(self, address: str) -> None:
        super().__init__()
        self.address = address

    def peer(self) -> str:
        return self.address


def requests_budget(limit: int) -> Budget:
    budget = Budgets().requests
    budget.limit = limit
    return budget
