"""Drain and lose nodes, with the commands of the manual."""

import pytest

from tests.cluster.bootstrap import add_worker
from tests.cluster.helm.clients import Clients
from tests.cluster.helm.release import FAST, manual
from tests.cluster.nodes import Node

pytestmark = pytest.mark.alone


@pytest.mark.compared
def test_draining_all_nodes_in_a_row_keeps_the_quorum(release, kind):
    release.install("podAntiAffinityPreset=hard")
    with Clients(release) as clients:
        members = clients.check()
        release.wait_until_available()
        release.move_leader("etcd-2")  # its node is the last, so the two new pods must then reach each other
        nodes = [pod.node for pod in release.pods.current.values()]
        try:
            with clients.procedure("drain three nodes") as result:
                for node in nodes:
                    release.run("".join(manual("Drain a node")), NODE=node)
        finally:
            release.run("kubectl uncordon " + " ".join(nodes))
        assert clients.check() == members
    assert len(release.pods.history) == 6
    if kind == "quorate":
        assert result.member_pause_s <= 2


def test_the_member_of_a_lost_node_rejoins_on_another(release):
    release.install(FAST)
    with Clients(release) as clients:
        members = clients.check()
        assert len({pod.node for pod in release.pods.current.values()}) == 3
        release.move_leader("etcd-1")
        node = Node(release.pods.current["etcd-1"].node)
        try:
            with clients.procedure("lose the leader's node"):
                node.power_off()
                release.run(*manual("A lost node"), NODE=node.name)
            assert [name for name, number in clients.check().items() if number != members[name]] == ["etcd-1"]
            assert release.pods.current["etcd-1"].node != node.name
        finally:
            release.run(f"kubectl delete node {node.name} --ignore-not-found")
            release.run(f"kubectl delete --wait=false $(kubectl get pv -o name | grep /{node.name}-)")
            node.erase()
            add_worker(node)
