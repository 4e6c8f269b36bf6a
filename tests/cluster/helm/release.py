"""A release named etcd in its own namespace, and a shell for the manual's commands."""

import base64
import json
import os
import re
import shutil
import socket
import uuid
from contextlib import suppress

from tests.cluster.bootstrap import api
from tests.cluster.helm.pods import Pods
from tests.cluster.shell import sh
from tests.e2e.deploy.page import commands
from tests.support.oracle import ROOT
from tests.support.waiting import until

PASSWORD = "a: $(password) 'of' \"root\""
CHEAP_LOGINS = "'extraEnvVars[0].name=ETCD_BCRYPT_COST,extraEnvVars[0].value=4'"
SECURE = f"tls.existingSecret=etcd-tls,auth.rbac.existingSecret=root,{CHEAP_LOGINS}"
OPEN = "auth.rbac.existingSecret=,auth.rbac.allowNoneAuthentication=true"
FAST = "minReadySeconds=0"  # for tests without a rolling update
UPGRADE = "helm upgrade etcd deploy/helm/etcd --reuse-values"
# Upstream etcd has no automatic membership, and forms a cluster only in this state.
NEW_CLUSTER = "'extraEnvVars[0].name=ETCD_INITIAL_CLUSTER_STATE,extraEnvVars[0].value=new'"
PAGES = ("deploy/helm.md", "deploy/helm-upgrade.md", "recover/helm-recovery.md")


def manual(heading):
    """Return the shell blocks of a section of the Helm pages."""
    (page,) = (page for page in PAGES if f"# {heading}\n" in (ROOT / "docs" / page).read_text())
    return commands(heading, page)


def printed_commands(text):
    """Return the blocks of commands in the chart's notes, or in one of its errors."""
    return re.findall(r"(?:^  kubectl.*\n)+", text, re.MULTILINE)


class Release:
    def __init__(self, kind, folder):
        self.kind = kind
        self.folder = folder
        self.namespace = f"test-{uuid.uuid4().hex[:8]}"
        (folder / "deploy").symlink_to(ROOT / "deploy")
        self._env = {
            "KUBECONFIG": str(shutil.copy(os.environ["KUBECONFIG"], folder)),
            "NAMESPACE": self.namespace,
            "REPOSITORY": f"localhost/{kind}",
            "PASSWORD": PASSWORD,
        }

    def __enter__(self):
        self.run("kubectl create namespace $NAMESPACE; kubectl config set-context --current --namespace=$NAMESPACE")
        self.enforce("restricted")
        self.run(*manual("TLS"))
        self.run('kubectl create secret generic root --from-literal=etcd-root-password="$PASSWORD"')
        self.pods = Pods(self.namespace)
        return self

    def __exit__(self, *_):
        try:
            self.delete("statefulsets,pods --all --now")
            self.delete("namespace $NAMESPACE")
        finally:
            self.pods.close()

    def run(self, script, *, fails=False, cwd=None, **variables):
        """Run shell commands, and return their output, or their errors if they are expected to fail."""
        return sh(script, fails=fails, cwd=cwd or self.folder, env=self._env | variables)

    def enforce(self, level):
        self.run(f"kubectl label --overwrite namespace $NAMESPACE pod-security.kubernetes.io/enforce={level}")

    def install(self, *values, wait=True, cwd=None):
        """Install the chart, and return Helm's output. The release is open unless the values name a root password."""
        _, install, rollout = manual("Install")[0].splitlines()
        if not any("auth.rbac.existingSecret=" in each for each in values):
            values += (OPEN,)
        if self.kind == "upstream":
            values += (NEW_CLUSTER,)
        output = self.run(" --set ".join([install, *values]), cwd=cwd)
        if wait:
            self.run(rollout)
        return output

    def get(self, path):
        return api(f"/api/v1/namespaces/{self.namespace}/{path}")

    def secret(self, name, key):
        return base64.b64decode(self.get(f"secrets/{name}")["data"][key]).decode()

    def host(self, pod):
        return f"{pod}.etcd-headless.{self.namespace}.svc.cluster.local"

    def etcdctl(self, arguments, pod="etcd-0"):
        return self.run(f"kubectl exec {pod} -- etcdctl --dial-timeout=30s --command-timeout=30s {arguments}")

    def delete(self, arguments):
        """Delete objects, and wait until the pods among them are gone.

        kubectl's own wait can hang if the StatefulSet creates an object of the same name at once.
        """
        self.run(f"kubectl delete --wait=false {arguments}")
        self.pods.refresh()
        until(lambda: not any(pod.deleted for pod in self.pods.current.values()), 120, "The pods do not stop.")

    def wait(self, count):
        """Wait until there are that many pods, all of them ready, and return the IDs of as many voters by name."""
        self.pods.refresh()
        until(lambda: self.pods.readiness() == [True] * count, 240, f"There are not {count} pods, all of them ready.")
        members = json.loads(self.etcdctl("member list -w json"))["members"]
        assert [member.get("isLearner") for member in members] == [None] * count
        return {member["name"]: member["ID"] for member in members}

    def wait_until_available(self):
        """Run the command that the manual requires before anything that stops a pod."""
        self.run(manual("Upgrade")[0].splitlines()[0])

    def wait_for_dns(self):
        """Wait until DNS has the address of each pod. It also caches that a name does not exist."""

        def resolves():
            with suppress(socket.gaierror):
                return all(
                    socket.gethostbyname(self.host(name)) == pod.address for name, pod in self.pods.current.items()
                )

        until(resolves, 90, "DNS does not return the addresses of the pods.")

    def move_leader(self, pod):
        """Make a pod of a release without TLS the leader."""
        member = self.wait(3)[pod]
        endpoints = ",".join(f"{each.address}:2379" for each in self.pods.current.values())
        self.run(f"kubectl exec {pod} -- env ETCDCTL_ENDPOINTS={endpoints} etcdctl move-leader {member:x}")

    def describe(self):
        return self.run("""
            set +e; exec 2>&1
            kubectl get pods,pvc -o wide
            kubectl events | tail -n 50
            for pod in $(kubectl get pods -o name); do
                echo "Log of $pod, without slow requests:"
                kubectl logs --request-timeout=10s --previous $pod 2>/dev/null | tail -n 10
                kubectl logs --request-timeout=10s $pod | grep -vE '"(took|duration|time spent)":' | tail -n 40
            done
            true
        """)
