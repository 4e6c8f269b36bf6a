"""A member limits the memory that each client can use, and reports rejected requests in its metrics and its log."""

import json
import re
from contextlib import closing

import grpc
import pytest

from quorate.proto import rpc_pb2 as pb
from quorate.sched import limit_actions
from tests.support.oracle import Member, quorate_command, run
from tests.support.waiting import until

pytestmark = [pytest.mark.process, pytest.mark.tier("ci")]

TOTAL = 128 << 20


def by_budget(member, name):
    found = re.findall(
        rf'^quorate_memory_budget_{name}{{budget="(\w+)"}} (\S+)$', member.get("/metrics").decode(), re.M
    )
    return {budget: float(value) for budget, value in found}


def watch_long_keys(channel, count):
    """Create `count` watches on a 1 MB key. Return the gRPC stream, and the cancel_reason of each create response."""
    watch = channel.stream_stream(
        "/etcdserverpb.Watch/Watch", pb.WatchRequest.SerializeToString, pb.WatchResponse.FromString
    )
    call = watch(
        iter([pb.WatchRequest(create_request=pb.WatchCreateRequest(key=b"k" * 1_000_000))] * count), timeout=60
    )
    return call, [next(call).cancel_reason for _ in range(count)]


def test_memory_rejection_names_budget_and_does_not_affect_other_unix_socket_clients():
    flags = [f"--max-client-memory-bytes={TOTAL}"]
    with closing(Member("quorate", flags=flags)) as member:
        member.flags.append(f"--listen-client-urls={member.url},unix://socket:0")
        member.start()
        assert sum(by_budget(member, "limit_bytes").values()) == TOTAL
        target, own = f"unix:{member.owned}/socket:0", [("grpc.use_local_subchannel_pool", 1)]
        with grpc.insecure_channel(target, own) as first, grpc.insecure_channel(target, own) as second:
            held, reasons = watch_long_keys(first, 3)
            assert reasons[:2] == ["", ""]
            assert 'memory budget "long_keys" (8388608 bytes)' in reasons[2]
            other, reasons = watch_long_keys(second, 2)
            assert reasons == ["", ""]
            assert 3_900_000 < by_budget(member, "used_bytes")["long_keys"] < 4_000_000
            assert by_budget(member, "rejections_total")["long_keys"] == 1
            held.cancel()
            other.cancel()
        until(lambda: by_budget(member, "used_bytes")["long_keys"] == 0)

        def logged():
            return [json.loads(line) for line in member.log().splitlines() if limit_actions.MESSAGE in line]

        until(logged)
        assert [(line["limit"], line["action"], line["count"]) for line in logged()] == [("long_keys", "refused", 1)]


@pytest.mark.parametrize("total", [-1, TOTAL - 1])
def test_too_small_max_client_memory_bytes_is_refused(total, tmp_path):
    ended = run(*quorate_command(), f"--data-dir={tmp_path}", f"--max-client-memory-bytes={total}")
    assert ended.returncode == 1
    assert f"--max-client-memory-bytes must be 0 or at least {TOTAL} (set to {total})" in ended.stderr
