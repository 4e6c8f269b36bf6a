"""The failover and retry rules that the client, etcdctl and the gRPC proxy share."""

import subprocess
import sys

import pytest

from quorate import errors
from quorate.client.errors import Unprocessed, is_indeterminate, public
from quorate.client.policy import FAIL, FAIL_OVER, LOG_IN, LOGINS_MAX, RESEND, Picker, Retry, Silence, backoff_s
from quorate.errors import RpcError
from tests.support.oracle import ROOT

UNAVAILABLE = RpcError(errors.UNAVAILABLE, "connection lost")
DEADLINE = RpcError(errors.DEADLINE_EXCEEDED, "context deadline exceeded")
LEARNER = errors.NOT_SUPPORTED_FOR_LEARNER


def test_endpoints_are_tried_round_robin() -> None:
    picker = Picker(["a", "b", "c"], 1)
    assert picker.in_order() == ["b", "c", "a"]
    picker.advance()
    assert picker.current == "c"
    picker.advance()
    assert picker.in_order() == ["a", "b", "c"]


def test_failover_tries_the_endpoint_after_the_last_connected_endpoint() -> None:
    picker = Picker(["a", "b", "c"])
    picker.select("b")
    picker.advance()
    assert picker.current == "c"


def test_endpoints_can_be_replaced_during_a_dial() -> None:
    picker = Picker(["a", "b", "c", "d"], 3)
    picker.replace(["x", "y"])
    assert picker.current == "y"
    picker.select("d")
    assert picker.current == "x"


def test_the_sequential_dial_timeout_grows_each_round_up_to_the_limit() -> None:
    picker = Picker(["a", "b"])
    assert [picker.dial_limit_s(failures, 2) for failures in range(6)] == [0.25, 0.25, 1, 1, 2, 2]
    assert picker.dial_limit_s(100_000, 2) == 2
    assert Picker(["a"]).dial_limit_s(0, 2) == 2


def test_backoff_doubles_up_to_one_second() -> None:
    assert [backoff_s(attempt) for attempt in (0, 1, 2, 6, 10_000)] == [0.025, 0.05, 0.1, 1, 1]


@pytest.mark.parametrize(
    ("error", "left_s", "read_step", "write_step"),
    [
        (UNAVAILABLE, 5, FAIL_OVER, FAIL),
        (DEADLINE, 5, FAIL_OVER, FAIL),
        (DEADLINE, 0.1, FAIL, FAIL),
        (LEARNER, 5, FAIL_OVER, FAIL_OVER),
        (errors.AUTH_OLD_REVISION, 5, RESEND, RESEND),
        (errors.INVALID_AUTH_TOKEN, 5, FAIL, FAIL),
        (errors.COMPACTED, 5, FAIL, FAIL),
    ],
)
def test_retry_decision_for_each_error_without_credentials(
    error: RpcError, left_s: float, read_step: str, write_step: str
) -> None:
    picker = Picker(["a", "b"])
    assert Retry(picker, read=True).decide(error, "a", left_s) == (error, read_step)
    assert Retry(picker, read=False).decide(error, "a", left_s) == (error, write_step)


def test_an_unprocessed_write_is_retried() -> None:
    assert Retry(Picker(["a"]), read=False).decide(Unprocessed(UNAVAILABLE), "a") == (UNAVAILABLE, FAIL_OVER)


def test_client_fails_over_from_a_learner_only_if_another_endpoint_exists() -> None:
    assert not Picker(["a"]).learner_refused(LEARNER, "a")
    assert Picker(["b"]).learner_refused(LEARNER, "a")


@pytest.mark.parametrize("error", [errors.INVALID_AUTH_TOKEN, errors.AUTH_OLD_REVISION])
def test_login_retries_are_limited_and_do_not_increase_the_backoff(error: RpcError) -> None:
    retry = Retry(Picker(["a"]), read=False, has_user=True)
    assert [retry.decide(error, "a")[1] for _ in range(LOGINS_MAX)] == [LOG_IN] * LOGINS_MAX
    assert retry.failures == 0
    assert retry.decide(error, "a")[1] == FAIL


def test_unresponsive_time_counts_from_the_first_unanswered_call() -> None:
    silence = Silence()
    assert not silence.since(False, 100)
    silence.sent(False, 10)
    silence.sent(False, 11)
    assert silence.since(False, 10)
    assert not silence.since(False, 9)
    silence.responded(False)
    silence.sent(False, 12)
    assert not silence.since(False, 11)


@pytest.mark.parametrize("local", [True, False])
def test_local_response_does_not_reset_unresponsive_timer_of_quorum_calls(local: bool) -> None:
    silence = Silence()
    silence.sent(True, 10)
    silence.sent(False, 10)
    silence.responded(local)
    assert not silence.since(True, 10)
    assert silence.since(False, 10) == local


def test_retry_policy_imports_no_module_that_slows_etcdctl_startup() -> None:
    code = "import sys, quorate.client.policy; print(*sys.modules)"
    loaded = subprocess.check_output([sys.executable, "-S", "-B", "-c", code], cwd=ROOT / "src", text=True).split()
    assert not {"asyncio", "typing", "dataclasses", "enum", "random"} & set(loaded)


def test_write_that_gets_nospace_may_be_applied_but_is_no_transient_failure() -> None:
    assert public(errors.NO_SPACE, write=True).maybe_applied
    assert not is_indeterminate(errors.NO_SPACE)
