"""Empties members, and reads what they then serve."""

import shutil

import grpc

from quorate.errors import WAITING
from quorate.proto import rpc_pb2 as pb
from tests.support.cluster import NO_RECONFIG_CHECK, Cluster
from tests.support.oracle import Member
from tests.support.rpc import unary

FLAGS = ["--heartbeat-interval=50", "--election-timeout=500", NO_RECONFIG_CHECK]
SHORT_LOG = [*FLAGS, "--snapshot-count=8", "--snapshot-catchup-entries=4"]
OLD = [f"old{number:02}" for number in range(20)]
NEW = [f"new{number:02}" for number in range(60)]


def keys_of(made: Cluster, member: Member) -> list[str]:
    return [kv.key.decode() for kv in made.call(member, "KV/Range", pb.RangeRequest(key=b"a", range_end=b"z")).kvs]


def refusal_of(made: Cluster, member: Member) -> str:
    with made.channel(member) as channel:
        try:
            unary(channel, "KV/Range")(pb.RangeRequest(key=b"a", serializable=True), timeout=2)
        except grpc.RpcError as error:
            return error.details().partition(WAITING)[2]
    return ""


def empty_the_others(made: Cluster, survivor: Member, kind: str = "quorate") -> list[Member]:
    others = [member for member in made.members if member is not survivor]
    for member in others:
        member.kill()
        shutil.rmtree(member.data_dir)
    for member in others:
        member.kind = kind
        member.start(wait=False)
    for member in others:
        member.wait_healthy()
    return others
