"""A member keeps running when clients cancel blocking calls (Lock, Campaign, Observe)."""

from concurrent.futures import ThreadPoolExecutor

import grpc
import pytest

from quorate.proto import rpc_pb2, v3election_pb2, v3lock_pb2
from tests.support.oracle import running
from tests.support.rpc import unary
from tests.support.waiting import until

pytestmark = [pytest.mark.process, pytest.mark.tier("ci")]


def test_member_survives_timed_out_lock_campaign_and_observe_calls() -> None:
    with running("quorate") as member, grpc.insecure_channel(member.endpoint) as channel:
        lock = channel.unary_unary(
            "/v3lockpb.Lock/Lock", v3lock_pb2.LockRequest.SerializeToString, v3lock_pb2.LockResponse.FromString
        )
        campaign = channel.unary_unary(
            "/v3electionpb.Election/Campaign",
            v3election_pb2.CampaignRequest.SerializeToString,
            v3election_pb2.CampaignResponse.FromString,
        )
        observe = channel.unary_stream(
            "/v3electionpb.Election/Observe",
            v3election_pb2.LeaderRequest.SerializeToString,
            v3election_pb2.LeaderResponse.FromString,
        )
        lock(v3lock_pb2.LockRequest(name=b"l"), timeout=20)
        campaign(v3election_pb2.CampaignRequest(name=b"e"), timeout=20)
        waits = [
            lambda: lock(v3lock_pb2.LockRequest(name=b"l"), timeout=0.4),
            lambda: campaign(v3election_pb2.CampaignRequest(name=b"e"), timeout=0.4),
            lambda: list(observe(v3election_pb2.LeaderRequest(name=b"unused"), timeout=0.4)),
        ]
        with ThreadPoolExecutor(3) as pool:
            for future in [pool.submit(wait) for wait in waits * 3]:
                with pytest.raises(grpc.RpcError) as refused:
                    future.result()
                assert refused.value.code() == grpc.StatusCode.DEADLINE_EXCEEDED
        request = rpc_pb2.RangeRequest(key=b"l/", range_end=b"l0")
        until(
            lambda: len(unary(channel, "KV/Range")(request, timeout=20).kvs) == 1,
            why="a canceled Lock call left its key behind",
        )
        assert member.process is not None
        assert member.process.poll() is None
