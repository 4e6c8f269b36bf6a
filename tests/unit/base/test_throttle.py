"""The throttle of repeated messages."""

from quorate.base.throttle import Throttle


def test_same_text_waits_longer_than_changed_text() -> None:
    throttle = Throttle(repeat_ns=30, changed_ns=2)
    messages = [(0, "a"), (1, "b"), (2, "b"), (31, "b"), (32, "b"), (34, "a")]
    assert [now for now, text in messages if throttle.allows(now, text)] == [0, 2, 32, 34]


def test_first_message_waits_from_the_given_time() -> None:
    throttle = Throttle(repeat_ns=10, since_ns=100)
    assert [now for now in (109, 110, 119, 120) if throttle.allows(now)] == [110, 120]
