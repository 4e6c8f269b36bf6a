"""Operator procedures for three members under Compose, and for password authentication."""

import pytest

from tests.e2e.operators.site import Site
from tests.support.oracle import LONG_TIMEOUT_FLAGS

pytestmark = [pytest.mark.process, pytest.mark.tier("ci")]

HOSTS = {f"node{number}": f"10.0.1.{number}" for number in (1, 2, 3)}
CLUSTER = ",".join(f"{name}=https://{host}:2380" for name, host in HOSTS.items())
ENDPOINTS = ",".join(f"https://{host}:2379" for host in HOSTS.values())
CTL = f"etcdctl --cacert ca.crt --cert peer.crt --key peer.key --endpoints {ENDPOINTS} {' '.join(LONG_TIMEOUT_FLAGS)}"


@pytest.fixture(scope="module")
def nodes(site: Site) -> Site:
    """Three members that use TLS and require client certificates."""
    site.certificates("kubeadm")
    for name, host in HOSTS.items():
        site.member(
            name,
            [
                f"--name={name}",
                "--data-dir=/var/lib/etcd",
                f"--listen-client-urls=https://{host}:2379",
                f"--advertise-client-urls=https://{host}:2379",
                f"--listen-peer-urls=https://{host}:2380",
                f"--initial-advertise-peer-urls=https://{host}:2380",
                f"--initial-cluster={CLUSTER}",
                "--initial-cluster-state=new",
                "--client-cert-auth",
                "--peer-client-cert-auth",
                *(
                    f"--{side}{what}=/etc/kubernetes/pki/etcd/{file}"
                    for side, pair in (("", "server"), ("peer-", "peer"))
                    for what, file in (
                        ("cert-file", f"{pair}.crt"), ("key-file", f"{pair}.key"), ("trusted-ca-file", "ca.crt")
                    )
                ),
            ],
        ).start(wait=False)  # fmt: skip
    for member in site.members:
        member.wait_healthy()
    return site


def test_endpoint_status_table_shows_exactly_one_leader(nodes: Site, tool: str) -> None:
    table = nodes.output_of(tool, f"export ETCDCTL_API=3\n{CTL} endpoint status --write-out=table")
    rows = [line.split("|") for line in table.splitlines() if "127.0.0.1" in line]
    assert len(rows) == 3
    headers = next(line.split("|") for line in table.splitlines() if "ENDPOINT" in line)
    leader_column = [name.strip() for name in headers].index("IS LEADER")
    assert sorted(row[leader_column].strip() for row in rows) == ["false", "false", "true"]


def test_etcdctl_prompts_for_passwords_and_roles_limit_access(nodes: Site, tool: str) -> None:
    added = nodes.prompted(tool, f"{CTL} user add root", ["secret", "secret"])
    assert added.code == 0
    prompts = "Password of root: \nType password of root again for confirmation: \nUser root created\n"
    assert added.stdout == prompts, added.stdout
    assert nodes.output_of(tool, f"{CTL} user grant-role root root") == "Role root is granted to user root\n"
    try:
        assert nodes.output_of(tool, f"{CTL} auth enable") == "Authentication Enabled\n"
        listed = nodes.prompted(tool, f"{CTL} --user root user list", ["secret"])
        assert (listed.code, listed.stdout) == (0, "Password: \nroot\n")
        refused = nodes.prompted(tool, f"{CTL} --user root user list", ["wrong"])
        assert refused.code == 2
        text = "etcdserver: authentication failed, invalid user ID or password"
        assert text in refused.stdout, refused.stdout
        root = f"{CTL} --user root:secret"
        nodes.output_of(tool, f"{root} role add app")
        nodes.output_of(tool, f"{root} role grant-permission app --prefix=true readwrite app/")
        nodes.output_of(tool, f"{root} user add someone:pw")
        nodes.output_of(tool, f"{root} user grant-role someone app")
        assert nodes.output_of(tool, f"{CTL} --user someone:pw put app/1 x") == "OK\n"
        missing = nodes.shell(tool, f"{CTL} --user someone:pw put other x")
        assert missing.code == 1
        assert "etcdserver: permission denied" in missing.stderr
        without_user = nodes.shell(tool, f"{CTL} get app/1")
        assert without_user.code == 1
        # Without --user, etcdctl is authenticated as its certificate's common name, and that user has no permissions.
        assert "etcdserver: permission denied" in without_user.stderr
    finally:
        nodes.shell(tool, f"{CTL} --user root:secret auth disable")
        nodes.shell(
            tool, f"{CTL} user delete root; {CTL} user delete someone; {CTL} role delete app; {CTL} role delete root"
        )
