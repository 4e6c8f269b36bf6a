"""Quorate and upstream etcd both support gzip compression for /metrics and for gRPC calls."""

import gzip
import urllib.request

import grpc
import pytest

from quorate.proto import rpc_pb2 as pb
from tests.support.oracle import Member
from tests.support.rpc import Client


@pytest.mark.parametrize(
    ("accepted", "compressed"),
    [
        ("gzip", True),
        ("deflate, gzip;q=0.5, br", True),
        ("gzip, identity;q=0.9", True),
        ("gzip, identity", False),
        ("gzip;q=0", False),
        ("gzip;q=x", False),
        ("*", False),
        ("br", False),
    ],
)
def test_metrics_are_gzipped_if_client_accepts_gzip(member: Member, accepted: str, compressed: bool) -> None:
    request = urllib.request.Request(f"{member.url}/metrics", headers={"Accept-Encoding": accepted})
    with urllib.request.urlopen(request, timeout=30) as response:
        assert (response.headers["Content-Encoding"] == "gzip") == compressed
        body = response.read()
    assert b"\netcd_server_has_leader 1\n" in (gzip.decompress(body) if compressed else body)


def test_grpcio_reads_short_and_long_responses_to_gzip_calls(member: Member) -> None:
    values = [b"short", *[b"%d," % number * 20_000 for number in range(40)], b"large" * 200_000]
    with Client(member.endpoint) as client:
        for number, value in enumerate(values):
            client.call("KV/Put", pb.PutRequest(key=b"gzip/%02d" % number, value=value), timeout=60)
        for limit in (1, 4, len(values)):
            request = pb.RangeRequest(key=b"gzip/", range_end=b"gzip0", limit=limit)
            response = client.call("KV/Range", request, timeout=60, compression=grpc.Compression.Gzip)
            assert [each.value for each in response.kvs] == values[:limit]
        deletion = pb.DeleteRangeRequest(key=b"gzip/", range_end=b"gzip0", prev_kv=True)
        response = client.call("KV/DeleteRange", deletion, timeout=60, compression=grpc.Compression.Gzip)
        assert [each.value for each in response.prev_kvs] == values
