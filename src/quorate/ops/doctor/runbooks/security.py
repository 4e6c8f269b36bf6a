"""Runbooks for expiring certificates, unauthenticated ports and conflicting permissions."""

from quorate.ops.doctor import thresholds as limit
from quorate.ops.doctor.runbooks.model import runbook
from quorate.ops.doctor.runbooks.procedures import ENABLE_PEER_TLS

_EXPIRY = (
    f"This is a warning when less than {limit.CERTIFICATE_DAYS} days and less than {limit.CERTIFICATE_SHARE:.0%} of "
    f"its lifetime remain. It is an error below {limit.URGENT_DAYS} days and {limit.URGENT_SHARE:.0%}, or after expiry."
)

RUNBOOKS = {
    "member-certificate": runbook(
        "A member's certificate is expiring",
        meaning=f"A member's server or peer certificate, or an intermediate CA in its chain, is expiring. {_EXPIRY}",
        impact="""
            After expiry, new connections to the member fail, so the outage may begin only at the next restart or
            network interruption.
        """,
        confirm="""
            - On the member's machine, print the expiry dates.
              $ quorate certs list --dir=/etc/etcd/ssl
        """,
        fix="""
            - Renew the certificates where the CA's key is. With kubeadm, use `--dir=/etc/kubernetes/pki` on each node,
              restart the API server, and skip the next step.
              $ quorate certs renew --dir=pki
            - Copy each member's directory from `pki` to its machine, and install the files there. Members load them
              without a restart.
              $ install -g etcd -m 640 $HOSTNAME/* /etc/etcd/ssl/
        """,
    ),
    "client-certificate": runbook(
        "The client certificate is expiring",
        meaning=f"The certificate passed with `--cert`, or an intermediate CA in that file, is expiring. {_EXPIRY}",
        impact="After expiry, members reject new connections from every client that uses this certificate.",
        confirm="""
            - Print the expiry date. Check the certificates of your other clients too, because doctor cannot see them.
              $ openssl x509 -noout -subject -enddate -in "$ETCDCTL_CERT"
        """,
        fix="""
            - Renew the certificate where the CA's key is. It keeps its common name (CN), which can be the user name.
              $ quorate certs renew --dir=pki
            - Install the new certificate and key on each client. Restart clients that do not reload them.
        """,
    ),
    "authority-certificate": runbook(
        "A CA certificate is expiring",
        meaning=f"""
            A CA that signed a member or client certificate is expiring. {_EXPIRY} Doctor checks the CAs in its
            `--cacert` file, and those in `--trusted-ca-file` and `--peer-trusted-ca-file` of Quorate members. Upstream
            etcd does not report its CAs, so append its peer CA to the `--cacert` file to have it checked.
        """,
        impact="When the CA expires, every certificate that it signed becomes invalid at once.",
        confirm="""
            - Print the expiry date of each CA. For a member's CA, use the directory on that member instead.
              $ quorate certs list --dir="$(dirname "$ETCDCTL_CACERT")"
        """,
        fix="""
            - Where the CA's key is, create new CAs. Install the CA files, which now hold the old and the new CA, on all
              members and clients. With kubeadm, run each step on all nodes with `--dir=/etc/kubernetes/pki`, and copy
              `etcd/ca.crt.rotation` from the first node to the others before you run this step there.
              $ quorate certs rotate-ca start --dir=pki
            - If the old CA is valid for at least another hour, make the members load the file now. Quorate reloads it
              automatically. Restart upstream etcd members one at a time. If the old CA has expired or is about to, do
              not restart any member yet, because it could not rejoin with its old certificate.
            - Renew all certificates with the new CAs, and install them on all members and clients.
              $ quorate certs rotate-ca reissue --dir=pki
            - If you skipped the restart in step 2, restart the members one at a time now. The first ones may not rejoin
              until a majority has restarted.
              $ systemctl restart --no-block etcd
            - Remove the old CAs. Install the CA files again, and restart upstream etcd members one at a time.
              $ quorate certs rotate-ca finish --dir=pki
        """,
    ),
    "open-to-all": runbook(
        "The client port accepts unauthenticated clients",
        meaning="""
            Authentication is disabled, and a member advertises a non-loopback client URL that uses plaintext or does
            not require a client certificate. This is a warning.
        """,
        impact="Anyone who can reach the port can read, change and delete all data, and change the membership.",
        confirm="""
            - From another machine, read without credentials. Use `http` if the URL in the finding does.
              $ curl -k https://etcd1:2379/v3/kv/range -d '{"key": "AA==", "range_end": "AA==", "count_only": true}'
        """,
        fix="""
            - Restrict the client port to known clients with a firewall. Then take one or both of the next steps.
            - Require client certificates. Give every client a certificate first. Then restart the members one at a time
              with `https` client URLs, `--cert-file`, `--key-file`, `--trusted-ca-file` and `--client-cert-auth`.
            - Enable authentication. First create a user and a role for every client, or it is locked out.
              $ etcdctl user add root
              $ etcdctl role add root
              $ etcdctl user grant-role root root
              $ etcdctl user add app
              $ etcdctl role add app
              $ etcdctl role grant-permission app --prefix readwrite /app/
              $ etcdctl user grant-role app app
              $ etcdctl auth enable
        """,
    ),
    "open-peers": runbook(
        "The peer port accepts unauthenticated connections",
        meaning="""
            A member advertises a non-loopback peer URL that uses plaintext or does not require a client certificate.
            This is a warning.
        """,
        impact="Anyone who can reach the peer port can act as a member and bypass client authentication.",
        confirm="""
            - From another machine, connect without a certificate. Use `http` if the URL in the finding does.
              $ curl -k https://etcd1:2380/members
        """,
        fix="""
            - Restrict the peer port to the members with a firewall.
            - If the peer URLs use `http`, follow "Enable peer TLS". Keep the order of its steps, or the members
              lose their connections.
            - If the members use self-signed certificates (`--peer-auto-tls`), a rolling change is not possible. Stop
              all members. Start them without that flag, with certificates from one CA, and with `--peer-cert-file`,
              `--peer-key-file`, `--peer-trusted-ca-file` and `--peer-client-cert-auth`.
            - If the members already use certificates from a CA, check that these allow client authentication (step 1 of
              "Enable peer TLS"), and reissue them if not. Then restart one member at a time with
              `--peer-trusted-ca-file` and `--peer-client-cert-auth`, checking as in step 2.
        """,
        procedures=(ENABLE_PEER_TLS,),
    ),
    "peer-urls": runbook(
        "A member advertises an https peer URL but listens in plaintext",
        meaning="""
            This happens in the middle of a switch to peer TLS. This is an error.
        """,
        impact="Open peer connections continue, but other members cannot reconnect to this member once they break.",
        confirm="""
            - Check that the member list says `https` and that the port responds to plain HTTP.
              $ etcdctl member list -w table
              $ curl http://etcd1:2380/version
        """,
        fix="""
            - Check that all members have peer certificates (step 3 of "Enable peer TLS"). Then restart this member with
              `ETCD_LISTEN_PEER_URLS=https://0.0.0.0:2380`, before you change any other member.
              $ systemctl restart etcd
            - If the members have no peer certificates yet, change the URL back instead.
              $ etcdctl member update MEMBER_ID --peer-urls=http://etcd1:2380
        """,
        procedures=(ENABLE_PEER_TLS,),
    ),
    "role-conflicts": runbook(
        "A role has conflicting permissions for one range",
        meaning="""
            A role has entries with different types of access for the same key or range. A grant can cause that if
            another permission starts at the same key. This is a warning. The check needs authentication and the root
            role.
        """,
        impact="The role has the access of all entries. If a grant was meant to take access away, it had no effect.",
        confirm="""
            - List the role's entries. The range appears more than once, with different values of `PermType`.
              $ etcdctl role get ROLE -w fields
        """,
        fix="""
            - If the role should read and write there, it already can, and the extra entry is harmless.
            - Revoke the range, which removes all its entries. Then grant the access that the role should have. The
              role's users cannot access the range in between.
              $ etcdctl role revoke-permission ROLE KEY --prefix
              $ etcdctl role grant-permission ROLE read KEY --prefix
        """,
    ),
}
