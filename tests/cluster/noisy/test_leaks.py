"""A controller leaks objects until it is refused. All other work must go on, which it does not with upstream etcd."""

import json
import re
import time
from contextlib import ExitStack, contextmanager
from itertools import groupby

import pytest

from tests.cluster.bootstrap import api, create
from tests.cluster.control_plane import operate
from tests.cluster.host import memory_gib
from tests.cluster.nodes import MASTERS
from tests.cluster.noisy.controllers import OBJECT_BYTES, Flooder, Leaker, Resource
from tests.cluster.shell import sh
from tests.support.waiting import until

IMAGE = "localhost/kubernetes/pause:3.10.1"
NOSPACE = "database space exceeded"
FLOODERS = 32

REPORT = {"apiVersion": "example.com/v1", "kind": "Report"}
PENDING_POD = {"spec": {"schedulerName": "none", "containers": [{"name": "pause", "image": IMAGE}]}}
REPORTS = Resource("/apis/example.com/v1", "reports", "/registry/example.com/reports/", REPORT)
EVENTS = Resource("/api/v1", "events", "/registry/events/", {})
PODS = Resource("/api/v1", "pods", "/registry/pods/", PENDING_POD)


def define_reports():
    version = {"name": "v1", "served": True, "storage": True, "schema": {"openAPIV3Schema": {"type": "object"}}}
    names = {"plural": "reports", "kind": "Report"}
    create(
        {
            "apiVersion": "apiextensions.k8s.io/v1",
            "kind": "CustomResourceDefinition",
            "metadata": {"name": "reports.example.com"},
            "spec": {"group": "example.com", "scope": "Namespaced", "names": names, "versions": [version]},
        }
    )
    sh("kubectl wait --for=condition=Established crd reports.example.com")
    for node in MASTERS:  # an API server fills its cache at the first request, and refuses lists until then
        sh(f"until kubectl --server=https://{node.address}:6443 get reports; do sleep 1; done")


@contextmanager
def flood():
    names = [f"flood{number}" for number in range(FLOODERS)]
    create(*({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}} for name in names))
    with ExitStack() as stack:
        flooders = [stack.enter_context(Flooder(name)) for name in names]
        yield flooders
    times = sorted(time for each in flooders for time in each.acknowledged.values())
    print(f"the flood made {len(times)} updates in {times[-1] - times[0]:.0f} s")


@contextmanager
def refused_leak(resource, kind, quota):
    """Leak until creates are refused, and keep trying during the block."""
    expected = rf"{resource.prefix}(?!team)" if kind == "quorate" else NOSPACE
    begun_s = time.monotonic()
    with Leaker(resource, quota) as leaker:
        # The leak's rate depends on the host. So its size is bounded, and the time between two objects.
        while not re.search(expected, leaker.refusal()):
            assert len(leaker.acknowledged) * OBJECT_BYTES <= quota, "the leak exceeds the quota"
            assert time.monotonic() < max([begun_s, *leaker.acknowledged.values()]) + 120, leaker.attempts[-1:]
            time.sleep(0.1)
        leaked = len(leaker.acknowledged)
        print(f"refused after {leaked} {resource.plural}: {leaker.refusal()}")
        yield
    assert len(leaker.acknowledged) == leaked


def leaders():
    """Wait until the scheduler and the controller manager renew their leases, and return the holding processes."""

    def holder(name):
        path = f"/apis/coordination.k8s.io/v1/namespaces/kube-system/leases/{name}"
        before = api(path)["spec"]["renewTime"]
        until(lambda: api(path)["spec"]["renewTime"] != before, 120, f"{name} does not renew its lease")
        return api(path)["spec"]["holderIdentity"]

    return {holder("kube-scheduler"), holder("kube-controller-manager")}


def succeeds(command):
    printed = sh(f"{{ {command}; }} 2>&1 >/dev/null && echo succeeded || true")
    print(command, printed[-500:], sep="\n")
    return printed.endswith("succeeded\n")


def delete_at_once(resource):
    return succeeds(f"kubectl delete {resource.plural} --all-namespaces --selector=leaked --wait=false")


def delete_pods_in_batches(quota):
    """Follow "Clean up a leak" in docs/operate/noisy-clients.md, so that a small quota holds 10 s of rewrites."""
    listing = sh("kubectl get pods --all-namespaces --selector=leaked --no-headers")
    pods, count = [line.split()[:2] for line in listing.splitlines()], quota * 2 // 100 // OBJECT_BYTES
    assert pods
    while pods:
        for namespace, batch in groupby(pods[:count], key=lambda pod: pod[0]):
            if not succeeds(f"kubectl -n {namespace} delete pods --wait=false {' '.join(name for _, name in batch)}"):
                return False
        pods, count = pods[count:], 2 * count
        time.sleep(10)
    return True


def resume_creates(resource, kind, quota):
    """Wait until creates resume after `kubectl delete`. Upstream needs an operator for that."""
    if kind == "upstream":
        assert succeeds("sleep 15; ! kubectl create configmap probe")  # longer than the leaders' leases last
        printed = operate(MASTERS[0], f"etcdctl del --prefix {resource.prefix}team -w json")
        compact = f"etcdctl compact --physical {json.loads(printed)['header']['revision']}"
        operate(MASTERS[0], f"export ETCDCTL_COMMAND_TIMEOUT=1m; {compact}; etcdctl defrag; etcdctl alarm disarm")
    with Leaker(resource, quota) as leaker:
        leaker.wait()
    print(f"creates resumed after {min(leaker.acknowledged.values()) - leaker.attempts[0].ended_s:.1f} s")


def saw_nospace(*writers):
    return any(NOSPACE in each.error for writer in writers for each in writer.attempts)


@pytest.mark.compared
def test_leak_and_flood_stop_nothing_else(load, kind, quota):
    define_reports()
    before, worked = leaders(), {}
    with load.measure("noisy: leak custom resources, and flood ConfigMaps", kind) as result, flood() as flooders:
        with refused_leak(REPORTS, kind, quota):
            worked["rollout"] = succeeds(
                f"kubectl create deployment web --image={IMAGE} --replicas=3"
                " && kubectl rollout status deployment web --timeout=3m"
            )
        assert delete_at_once(REPORTS)
        resume_creates(REPORTS, kind, quota)
    worked["leases"] = leaders() == before
    worked["other writes"] = not result.failed and not saw_nospace(*load.members, *flooders)
    assert worked == dict.fromkeys(worked, kind == "quorate")


@pytest.mark.compared
@pytest.mark.parametrize("resource", [EVENTS, PODS], ids=lambda each: each.plural)
def test_api_server_restarts_while_creates_are_refused(load, kind, quota, resource):
    before, worked = leaders(), {}
    # The scheduler and the controller manager use only their own node's API server.
    node = next(node for node in MASTERS if not any(holder.startswith(node.name) for holder in before))
    with load.measure(f"noisy: leak {resource.plural.title()}, and restart an API server", kind):
        with refused_leak(resource, kind, quota):
            operate(node, "stop_pod kube-apiserver '^kube-apiserver '; start_member; wait_member")
        deleted = delete_pods_in_batches(quota) if resource is PODS else delete_at_once(resource)
        # Kubernetes updates a Pod before it deletes it, which NOSPACE prevents.
        assert deleted == (kind == "quorate" or resource is EVENTS)
        resume_creates(resource, kind, quota)
    worked["leases"] = leaders() == before
    worked["other writes"] = not saw_nospace(load.user, *load.members)
    assert worked == dict.fromkeys(worked, kind == "quorate")


@pytest.mark.skipif(memory_gib() < 15, reason="the cluster needs 15 GiB of memory with this many Pods")
@pytest.mark.parametrize("quota", [512 << 20], ids=["512MiB"], indirect=True)
def test_larger_quota_holds_the_deletion_of_all_pods_at_once(load, kind, quota):
    before = leaders()
    with load.measure("noisy: leak Pods, and delete all at once", kind):
        with refused_leak(PODS, kind, quota):
            pass
        assert delete_at_once(PODS)
        resume_creates(PODS, kind, quota)
    assert leaders() == before
    assert not saw_nospace(load.user, *load.members)
