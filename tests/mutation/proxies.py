"""Mutations that bring back fixed bugs of the gRPC proxy."""

from typing import Final

from tests.mutation.fault import Suite, one_edit

PROXIES: Final = (
    one_edit(
        "proxy-misses-canceled-txn",
        "The proxy's cache keeps the old value after a transaction that its client canceled and the cluster applied.",
        Suite("tests/e2e/proxy/test_upstream.py::test_cancelled_transaction_invalidates_cache"),
        "proxy/kv.py",
        "except BaseException:",
        "except RpcError:",
    ),
    one_edit(
        "proxy-skips-past-events",
        "A watch that is catching up is merged into an up-to-date one after its first response, and loses events.",
        Suite("tests/e2e/proxy/test_broadcast.py::test_up_to_date_watch_is_not_delayed_by_watch_that_is_catching_up"),
        "proxy/broadcast.py",
        "self.next_revision = update.next_revision",
        "self.next_revision = update.header.revision + 1",
    ),
    one_edit(
        "proxy-cache-never-expires",
        "The proxy serves a cached response forever, even after a write that has bypassed the proxy.",
        Suite("tests/e2e/proxy/test_cache.py::test_response_expires_a_second_after_its_request_was_sent"),
        "proxy/cache.py",
        "sent_s + MAX_AGE_S",
        'float("inf")',
    ),
)
