"""A `with` block of python-etcd3's lock renews the lock, and raises if it was lost."""

import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from typing import Any

import pytest

from quorate import errors
from quorate.compat import etcd3
from quorate.compat.etcd3.exceptions import LockLostError, RpcError
from tests.support.waiting import until

pytestmark = [pytest.mark.tier("ci"), pytest.mark.process]


def renewing() -> bool:
    return any(thread.name == "etcd3-lock" for thread in threading.enumerate())


def test_block_outlasts_its_ttl_and_a_plain_acquire_does_not(etcd: etcd3.Etcd3Client) -> None:
    with etcd.lock("kept", ttl=3) as kept, etcd.lock("again", ttl=3) as again:
        assert again.release()
        assert again.acquire()
        plain = etcd.lock("plain", ttl=4)
        assert plain.acquire()
        until(lambda: not plain.is_acquired())
        assert (kept.is_acquired(), again.is_acquired()) == (True, True)
    assert list(etcd.get_all()) == []
    until(lambda: not renewing())


def test_failed_renewal_is_retried(etcd: etcd3.Etcd3Client, monkeypatch: pytest.MonkeyPatch) -> None:
    keep_alive, calls = etcd.leasestub.LeaseKeepAlive, []

    def flaky(*args: Any) -> Any:
        calls.append(args)
        if len(calls) == 1:
            raise RpcError(errors.UNAVAILABLE, "no leader")
        return keep_alive(*args)

    monkeypatch.setattr(etcd.leasestub, "LeaseKeepAlive", flaky)
    with etcd.lock("job", ttl=4):
        until(lambda: len(calls) >= 2)


@pytest.mark.parametrize("then", [None, "release", "acquire"])
def test_block_raises_if_its_lock_was_lost(etcd: etcd3.Etcd3Client, then: str | None) -> None:
    block = ExitStack()
    lock = block.enter_context(etcd.lock("job"))
    assert lock.lease is not None
    lock.lease.revoke()
    if then:
        getattr(lock, then)()
    with pytest.raises(LockLostError, match="lock 'job' was lost"):
        block.close()
    assert list(etcd.get_all()) == []
    with lock:
        assert lock.is_acquired()


def test_loss_does_not_hide_the_exception_of_the_block(etcd: etcd3.Etcd3Client) -> None:
    with pytest.raises(KeyError), etcd.lock("job") as lock:
        raise KeyError(etcd.delete(lock.key))


def test_block_may_release_its_lock_or_end_in_another_thread(etcd: etcd3.Etcd3Client) -> None:
    with etcd.lock("job") as lock:
        assert lock.release()
    with ThreadPoolExecutor(1) as other, ExitStack() as block:
        other.submit(block.enter_context, lock).result()
    assert not lock.is_acquired()
    with ExitStack() as block:
        assert block.push(lock).acquire()
    assert not lock.is_acquired()


def test_threads_that_share_a_lock_take_turns(etcd: etcd3.Etcd3Client) -> None:
    lock = etcd.lock("shared")

    def work(_: int) -> bool:
        with lock:
            return lock.is_acquired()

    with ThreadPoolExecutor(2) as pool:
        assert all(pool.map(work, range(10)))


def test_block_that_lost_a_shared_lock_does_not_release_the_next_holder(etcd: etcd3.Etcd3Client) -> None:
    lock, first, second = etcd.lock("shared"), ExitStack(), ExitStack()
    with ThreadPoolExecutor(1) as other:
        first.enter_context(lock)
        etcd.delete(lock.key)
        other.submit(second.enter_context, lock).result()
        with pytest.raises(LockLostError):
            first.close()
        assert lock.is_acquired()
        other.submit(second.close).result()
    assert not lock.is_acquired()


def test_forked_child_leaves_the_block_of_its_parent_without_an_error(etcd: etcd3.Etcd3Client) -> None:
    with etcd.lock("job") as lock:
        held = etcd.get(lock.key)[0]
        lock._after_fork()
    assert etcd.get(lock.key)[0] == held
