"""Connect a v2 command to the cluster: read endpoints and TLS files, then make v3 calls to the first reachable member.

The v2 API answers even if the member has no leader, so the member list is read with a serializable request.
"""

import os
import socket
import sys
import time
from urllib.parse import urlsplit

from quorate import errors
from quorate.base.dns import join_host_port, lookup_name
from quorate.base.http_proxy import grpc_proxy_for
from quorate.cli.etcdctl.session import CallError, Session, connect_text, handshake_text
from quorate.cli.framework.flags import GoFlagSet, incomplete_key_pair, variable_of
from quorate.cli.framework.program import ERROR, ExitError
from quorate.cli.framework.terminal import name_and_password
from quorate.cli.shared.context import PREFIX, discovered
from quorate.client import methods
from quorate.client.method import Message, Method
from quorate.client.policy import client_limits
from quorate.client.target import TlsOptions
from quorate.proto import rpc_pb2 as pb

DEFAULT = "http://127.0.0.1:2379,http://127.0.0.1:4001"
V2_TEXTS = {errors.PEER_URL_EXIST.text: "membership: peerURL exists"}  # v2's texts for some v3 errors
PORTS = {"http": 80, "https": 443}


class FailedError(ExitError):
    """A call failed. The text is the server's."""

    detail = ""

    def __init__(self, text: str) -> None:
        super().__init__(ERROR, text)


class UnavailableError(FailedError):
    """All endpoints failed. `detail` has one line for each, and `reached` is whether any accepted a connection."""

    def __init__(self, problems: list[str], reached: bool) -> None:
        lines = [f"error #{number}: {text}\n" for number, text in enumerate(problems)]
        listed = "".join([f"; {line}" for line in lines])
        super().__init__(f"client: etcd cluster is unavailable or misconfigured{listed}")
        self.detail = "\n" + "".join(lines)
        self.reached = reached


class Cluster:
    """The endpoints, TLS options and credentials of a v2 command."""

    def __init__(self, flags: GoFlagSet) -> None:
        """Read the flags and variables. Raises ExitError with Go's text if a TLS file is missing."""
        self.endpoints = _endpoints(flags)
        self.tls = _tls(flags)
        self.call_s = flags.seconds("timeout") or None
        self.total_s = flags.seconds("total-timeout") or None
        self._user = variable(flags, "username")
        self._password = ""
        if self._user:
            self._user, self._password = name_and_password(self._user)
        if flags.on("debug"):
            sys.stderr.write(f"Cluster-Endpoints: {', '.join(self.endpoints)}\n")

    def members(self) -> pb.MemberListResponse:
        """Return the members, sorted by ID. Raises FailedError."""
        answer = self.call(methods.MEMBER_LIST, pb.MemberListRequest())
        answer.members.sort(key=lambda each: each.ID)
        return answer

    def leader(self) -> int:
        """Return the leader's id. Raises FailedError."""
        status = self.call(methods.STATUS, pb.StatusRequest())
        if not status.leader:
            raise UnavailableError([f"client: etcd member {self.endpoints[0]} has no leader"], True)
        return status.leader

    def call[Answer](self, method: Method[Answer], request: Message) -> Answer:
        """Try the endpoints in order, and return the first response. Raises FailedError."""
        problems = []
        reached = False
        until_s = None if self.total_s is None else time.monotonic() + self.total_s
        for endpoint in self.endpoints:
            try:
                return self._ask(endpoint, method, request)
            except OSError as error:
                problems.append(dial_text(endpoint, error))
            except CallError as error:
                reached = True
                if error.text == errors.NOT_SUPPORTED_FOR_LEARNER.text:
                    problems.append(f"client: etcd member {endpoint} is a learner")
                elif error.code not in (errors.UNAVAILABLE, errors.DEADLINE_EXCEEDED):
                    raise FailedError(V2_TEXTS.get(error.text, error.text)) from None
                elif error.text == errors.NO_LEADER.text:
                    problems.append(f"client: etcd member {endpoint} has no leader")
                else:
                    problems.append(f"client: endpoint {endpoint} exceeded header timeout")
                    if not method.read and error.text != errors.UNHEALTHY.text:  # it may have been applied
                        break
            if until_s is not None and time.monotonic() > until_s:
                break
        raise UnavailableError(problems, reached)

    def _ask[Answer](self, endpoint: str, method: Method[Answer], request: Message) -> Answer:
        host, port = host_port(endpoint)
        open_socket((host, port), self.call_s).close()
        scheme = "https" if endpoint.startswith("https://") else "http"
        limit_s = self.call_s or self.total_s
        dial_s = limit_s or 30.0
        session = Session([f"{scheme}://{join_host_port(host, port)}"], self.tls, True, dial_s, client_limits())
        try:
            if self._user:
                session.log_in(self._user, self._password)
            return session.call(method, request, limit_s)
        except CallError as error:
            if session.dial_error is not None:
                raise OSError(handshake_text(session.dial_error) or str(session.dial_error)) from None
            raise error from None
        finally:
            session.close()


def open_socket(address: tuple[str, int], timeout_s: float | None, _source: object = None) -> socket.socket:
    """Connect by the same route as gRPC: directly, or through HTTPS_PROXY. Raises OSError."""
    host, port = address
    if (proxy := grpc_proxy_for(host.removesuffix("."), port)) is not None:
        return proxy.connect(address, timeout_s)
    return socket.create_connection((lookup_name(host), port), timeout_s)


def host_port(endpoint: str) -> tuple[str, int]:
    """Return the host and port of an http or https URL."""
    parts = urlsplit(endpoint)
    return parts.hostname or "", parts.port or PORTS.get(parts.scheme, 80)


def dial_text(url: str, error: OSError) -> str:
    """Return Go's text for a connection error."""
    return handshake_text(error) or connect_text(error, join_host_port(*host_port(url)))


def variable(flags: GoFlagSet, *names: str) -> str:
    """Return the value of the first of these flags that is set, on the command line or in the environment."""
    for name in names:
        value = flags.values.get(name) or os.environ.get(variable_of(name, PREFIX))
        if value:
            return str(value)
    return ""


def _endpoints(flags: GoFlagSet) -> list[str]:
    found: list[str] = []
    if domain := variable(flags, "discovery-srv"):
        service = os.environ.get("ETCDCTL_DISCOVERY_SRV_NAME", "")
        found = discovered(domain, service, bool(variable(flags, "insecure-discovery")))
    found = found or (variable(flags, "endpoints", "endpoint", "peers") or DEFAULT).split(",")
    return [each if "://" in each else f"http://{each}" for each in found]


def _tls(flags: GoFlagSet) -> TlsOptions:
    ca, cert, key = [variable(flags, name) for name in ("ca-file", "cert-file", "key-file")]
    if problem := incomplete_key_pair(cert, key):
        raise ExitError(ERROR, problem)
    for name in (ca, cert, key):
        if name and not os.path.exists(name):
            raise ExitError(ERROR, f"open {name}: no such file or directory")
    domain = "" if variable(flags, "insecure-discovery") else variable(flags, "discovery-srv")
    return TlsOptions(ca, cert, key, False, domain)
