"""Helpers for clusters with --auto-membership."""

import shutil
import urllib.error
import urllib.request
from contextlib import closing

from quorate.client import BlockingClient
from quorate.proto.rpc_pb2 import MemberListRequest, RangeRequest
from tests.support.cluster import NO_RECONFIG_CHECK, Cluster
from tests.support.waiting import until


def automatic(*flags):
    """Return three members that have not started, with the settings of `deploy/`."""
    made = Cluster(["quorate"] * 3, [NO_RECONFIG_CHECK, *flags])
    for member in made.members:
        member.env["ETCD_AUTO_MEMBERSHIP"] = "true"
        member.initial_cluster_state = "existing"
    return closing(made)


def readiness(member):
    try:
        return member.get("/readyz", 2).decode()
    except urllib.error.HTTPError as error:
        with error:
            return error.read().decode()
    except OSError as error:
        return str(error)


def wait_for_reason(member, text):
    until(lambda: text in readiness(member), 40, member.log_tail)
    assert member.get("/livez") == b"ok\n"


def wait_until_ready(cluster):
    for member in cluster.members:
        until(lambda member=member: readiness(member) == "ok\n", 60, member.log_tail)


def voter_ids(cluster):
    wait_until_ready(cluster)
    listed = cluster.call(cluster.members[0], "Cluster/MemberList", MemberListRequest(linearizable=True)).members
    assert sorted((each.name, each.isLearner) for each in listed) == [("m1", False), ("m2", False), ("m3", False)]
    return {each.ID for each in listed}


def read_everywhere(cluster):
    responses = [cluster.call(member, "KV/Range", RangeRequest(key=b"data")) for member in cluster.members]
    assert [response.count for response in responses] == [1, 1, 1]
    return responses[0].header


def lose_volumes(*members):
    for member in members:
        member.kill()
    for member in members:
        shutil.rmtree(member.data_dir)
        member.start(wait=False)


def remove(cluster, member, through):
    with BlockingClient(through.endpoint) as client:
        client.member_remove(int(cluster.id_of(member), 16))
    wait_for_reason(member, "it was removed from its cluster")


def probe(url):
    try:
        with urllib.request.urlopen(url, timeout=10) as response:
            return response.read().decode()
    except urllib.error.HTTPError as error:
        with error:
            return f"{error.code} {error.read().decode()}"
    except OSError as error:
        return repr(error)
