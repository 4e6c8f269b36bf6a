"""Mutations that revert fixes of the Python client, of the python-etcd3 replacement and of embedded members."""

from typing import Final

from tests.mutation.fault import Edit, Fault, Suite, one_edit

CLIENT: Final = (
    Fault(
        "unset-prefix-deletes-all",
        "delete(None, prefix=True) deletes every key.",
        Suite("tests/e2e/client/test_mistakes.py::test_none_as_a_prefix_deletes_nothing"),
        (
            Edit(
                "client/keys.py", "def delete(\n        self,\n        key: Data,", "def delete(self, key: Data | None,"
            ),
            Edit("client/ranges.py", "start = as_bytes(key,", 'start = as_bytes(key or b"",'),
        ),
    ),
    Fault(
        "no-pings-in-frozen-time",
        "While a test freezes time, the client sends no keepalive pings, and does not notice a silent member.",
        Suite("tests/unit/client/test_link.py::test_keepalive_closes_a_silent_connection_while_time_is_frozen"),
        (
            Edit("client/link.py", "from quorate._clock import monotonic_ns", "import time"),
            Edit("client/link.py", "tick(monotonic_ns())", "tick(time.monotonic_ns())"),
            Edit("client/link.py", "(limits, monotonic_ns,", "(limits, time.monotonic_ns,"),
        ),
    ),
    one_edit(
        "fork-in-c-unnoticed",
        "After a fork that runs no Python handlers, as in uWSGI, the child uses its parent's thread and locks.",
        Suite("tests/e2e/client/test_unannounced_fork.py::test_first_use_in_the_child_notices_the_fork[asyncio]"),
        "client/fork.py",
        "if _OWNER.process != getpid():\n        _OWNER.reset_once()",
        "pass",
    ),
    one_edit(
        "watch-ignores-restore",
        "A watch continues without an error on a cluster that was restored from a backup, and a mirror stays stale.",
        Suite(
            "tests/e2e/client/test_restore.py"
            "::test_mirror_reloads_and_watch_raises_after_restore[other-cluster-id-quorate]"
        ),
        "client/watch.py",
        "return self.cluster_id != 0 and header.cluster_id not in (0, self.cluster_id)",
        "return False",
    ),
    one_edit(
        "block-outlives-suspend",
        "The block of a lock keeps running after its lease has expired while the machine was suspended.",
        Suite(
            "tests/e2e/client/test_lease.py::test_guarded_block_is_cancelled_when_lease_expires_during_system_suspend"
        ),
        "client/lease.py",
        "        self._poll()\n",
        "",
    ),
    one_edit(
        "etcd3-callback-deadlocks",
        "A python-etcd3 callback that waits for an event blocks the delivery of that event.",
        Suite("tests/e2e/client/test_callbacks.py::test_etcd3_async_callback_may_wait_for_events_and_exit[quorate]"),
        "compat/etcd3/watch.py",
        "with nullcontext() if isinstance(watch.callback, _Inbox) else self._calling:",
        "with self._calling:",
    ),
    one_edit(
        "etcd3-lock-stops-waiting",
        "python-etcd3's acquire(timeout=None) returns without the lock if its watch is not created in time.",
        Suite("tests/compat/python_clients/test_etcd3.py::test_lock_keeps_waiting_after_its_watch_times_out[quorate]"),
        "compat/etcd3/locks.py",
        "NOPUT]\n                )\n",
        "NOPUT]\n                )\n                continue\n            return False\n",
    ),
    one_edit(
        "child-deletes-data-dir",
        "A forked child that closes an embedded member deletes the data directory that its parent still uses.",
        Suite("tests/e2e/testing/test_processes.py::test_embedded_member_does_not_depend_on_process_state[fork]"),
        "testing/member.py",
        "if self._temporary is not None and self._is_disposable:",
        "if self._temporary is not None:",
    ),
)
