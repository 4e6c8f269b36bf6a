"""A stand-in for the call that waits for a password check."""

from tests.unit.api.fakes import FakeCall


class Caller(FakeCall):
    def __init__(self, address: str) -> None:
        super().__init__()
        self.address = address

    def peer(self) -> str:
        return self.address
