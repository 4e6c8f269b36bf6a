"""Whether frequent pings close a connection with TLS depends on the port, as in etcd."""

from contextlib import closing

import h2.connection
import h2.events
import pytest

from tests.support.certificates import Authority
from tests.support.ports import free_port
from tests.support.tiers import BOTH_KINDS
from tests.support.tls_members import TlsMember, client_context, raw, served
from tests.support.waiting import until

pytestmark = pytest.mark.tier("ci")

PINGS = 10


def answered_pings(port, authority):
    """Ping without a pause and without a call. Return how many pings are answered before the connection ends."""
    with client_context(authority, alpn=("h2",)).wrap_socket(raw(port), server_hostname="127.0.0.1") as sock:
        client, answered = h2.connection.H2Connection(), 0
        client.initiate_connection()
        client.ping(bytes(8))
        while answered < PINGS:
            sock.sendall(client.data_to_send())
            received = sock.recv(1 << 16)
            events = client.receive_data(received)
            if not received or any(isinstance(each, h2.events.ConnectionTerminated) for each in events):
                break
            if any(isinstance(each, h2.events.PingAckReceived) for each in events):
                answered += 1
                client.ping(bytes(8))
        return answered


@pytest.mark.process
@pytest.mark.parametrize("kind", BOTH_KINDS)
@pytest.mark.parametrize("only_grpc", [False, True])
def test_ping_interval_applies_with_tls_only_on_a_port_without_http(kind, only_grpc, tmp_path):
    authority = Authority(tmp_path)
    member = TlsMember(kind, authority, authority.issue("server").flags())
    if only_grpc:
        port = free_port()
        member.flags.append(f"--listen-client-http-urls=https://127.0.0.1:{port}")
        member.wait_healthy = lambda: until(lambda: served(port, client_context(authority)), 60)
    with closing(member):
        member.start()
        assert (answered_pings(member.client_port, authority) < PINGS) == only_grpc
