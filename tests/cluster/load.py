"""Clients that keep writing and never retry, and what they saw during a procedure."""

import http.client
import itertools
import json
import threading
import time
import uuid
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass

import grpc

from quorate.proto import rpc_pb2 as pb
from tests.cluster.bootstrap import ENDPOINT, admin_tls, api
from tests.cluster.results import Attempt, Outcome, Result, longest_pause, longest_pause_while_running, record
from tests.support.rpc import UNLIMITED_RESPONSE_SIZE, unary
from tests.support.waiting import until

TIMEOUT_S = 5


class Writer:
    """Writes distinct keys, one at a time, while it is open as a context manager."""

    interval_s = 0.2  # between a response and the next request

    def __init__(self) -> None:
        self.acknowledged: dict[str, float] = {}
        self.attempts: list[Attempt] = []

    def __enter__(self):
        self._stop = threading.Event()
        self._pool = ThreadPoolExecutor(1)
        self._task = self._pool.submit(self._run)
        return self

    def __exit__(self, *_: object) -> None:
        self._stop.set()
        self._pool.shutdown()
        self._disconnect()
        self._task.result()

    def wait(self) -> None:
        """Wait until ten more writes in a row have succeeded."""
        before = len(self.attempts)

        def succeeding() -> bool:
            assert not self._task.done(), self._task.exception()
            return [each.outcome for each in self.attempts[before:][-10:]] == [Outcome.WRITTEN] * 10

        until(succeeding, 240, lambda: f"writes fail: {self.attempts[-1:]}")

    def stored(self) -> set[str]:
        """Return the keys of all writers of this kind that the server has."""
        raise NotImplementedError

    def _write(self, key: str) -> tuple[Outcome, str]:
        raise NotImplementedError

    def _disconnect(self) -> None:
        raise NotImplementedError

    def _run(self) -> None:
        name, numbers = uuid.uuid4().hex[:8], itertools.count()
        while not self._stop.wait(self.interval_s):
            key = f"{name}-{next(numbers)}"
            outcome, error = self._write(key)
            self.attempts.append(Attempt(time.monotonic(), outcome, error))
            if outcome is Outcome.WRITTEN:
                self.acknowledged[key] = time.monotonic()
            else:
                self._disconnect()


@dataclass(frozen=True)
class Tls:
    ca: bytes
    server_name: str
    cert: bytes | None = None
    key: bytes | None = None


class EtcdWriter(Writer):
    """Puts keys with grpcio. After an error it connects to `address()` again, which is None if there is no server."""

    def __init__(
        self, address: Callable[[], str | None], tls: Tls | None = None, login: tuple[str, str] | None = None
    ) -> None:
        super().__init__()
        self._address, self._tls, self._login = address, tls, login
        self._channel: grpc.Channel | None = None

    def stored(self) -> set[str]:
        with self._connect(self._address()) as channel:
            request = pb.RangeRequest(key=b"load/", range_end=b"load0", keys_only=True)
            response = unary(channel, "KV/Range")(request, timeout=30, metadata=self._authenticate(channel))
        return {kv.key.decode().removeprefix("load/") for kv in response.kvs}

    def _connect(self, address: str) -> grpc.Channel:
        options = [UNLIMITED_RESPONSE_SIZE, ("grpc.use_local_subchannel_pool", 1)]
        if self._tls is None:
            return grpc.insecure_channel(address, options)
        credentials = grpc.ssl_channel_credentials(self._tls.ca, self._tls.key, self._tls.cert)
        options.append(("grpc.ssl_target_name_override", self._tls.server_name))
        return grpc.secure_channel(address, credentials, options)

    def _authenticate(self, channel: grpc.Channel) -> list[tuple[str, str]]:
        if self._login is None:
            return []
        request = pb.AuthenticateRequest(name=self._login[0], password=self._login[1])
        return [("token", unary(channel, "Auth/Authenticate")(request, timeout=TIMEOUT_S).token)]

    def _write(self, key: str) -> tuple[Outcome, str]:
        try:
            if self._channel is None:
                if not (address := self._address()):
                    return Outcome.UNREACHABLE, "no address"
                self._channel = self._connect(address)
                self._metadata = self._authenticate(self._channel)
            request = pb.PutRequest(key=f"load/{key}".encode())
            unary(self._channel, "KV/Put")(request, timeout=TIMEOUT_S, metadata=self._metadata)
        except grpc.RpcError as error:
            closed = error.code() is grpc.StatusCode.UNAVAILABLE and "etcdserver" not in error.details()
            return Outcome.UNREACHABLE if closed else Outcome.FAILED, error.details()
        return Outcome.WRITTEN, ""

    def _disconnect(self) -> None:
        if self._channel is not None:
            self._channel.close()
            self._channel = None


class ApiWriter(Writer):
    """Creates ConfigMaps through the load balancer. Like kubectl, it connects for each, so it meets all API servers."""

    PATH = "/api/v1/namespaces/default/configmaps"

    def __init__(self) -> None:
        super().__init__()
        self._connection = http.client.HTTPSConnection(ENDPOINT, timeout=TIMEOUT_S, context=admin_tls())

    def stored(self) -> set[str]:
        return {each["metadata"]["name"] for each in api(self.PATH)["items"]}

    def _write(self, key: str) -> tuple[Outcome, str]:
        return self._request("POST", self.PATH, {"metadata": {"name": key}}, connection="close")

    def _request(self, method: str, path: str, content: dict, connection: str = "keep-alive") -> tuple[Outcome, str]:
        headers = {"Content-Type": "application/json", "Connection": connection}
        try:
            self._connection.request(method, path, json.dumps(content), headers)
            response = self._connection.getresponse()
            body = response.read()
        except (OSError, http.client.HTTPException) as error:
            return Outcome.FAILED, repr(error)
        return (Outcome.WRITTEN, "") if response.status in (200, 201) else (Outcome.FAILED, body.decode())

    def _disconnect(self) -> None:
        self._connection.close()


class Load(ExitStack):
    """Runs a writer at the address that users have, and one for each member."""

    def __init__(self, user: Writer, members: Sequence[Writer]) -> None:
        super().__init__()
        self.user, self.members = user, members

    def __enter__(self):
        for writer in (self.user, *self.members):
            self.enter_context(writer)
        return self

    def wait(self) -> None:
        for writer in (*self.members, self.user):
            writer.wait()

    def missing(self) -> set[str]:
        """Return the acknowledged keys that some server lacks."""
        writers, missing = (self.user, *self.members), set()
        for reader in writers:
            expected = set().union(*(each.acknowledged.copy() for each in writers if type(each) is type(reader)))
            missing |= expected - reader.stored()
        return missing

    @contextmanager
    def measure(self, procedure: str, kind: str) -> Iterator[Result]:
        """Observe a procedure, and record the result for the table."""
        with self.observe() as result:
            yield result
        record(procedure, kind, result)

    @contextmanager
    def observe(self) -> Iterator[Result]:
        """Sum up what the writers see until all of them succeed again after the block. Only then is the result set."""
        self.wait()
        firsts = [(writer, len(writer.attempts) - 1) for writer in (self.user, *self.members)]
        result = Result()
        yield result
        self.wait()
        user, *members = (writer.attempts[first:] for writer, first in firsts)
        errors = [each.error for each in user if each.outcome is not Outcome.WRITTEN]
        result.requests, result.failed, result.pause_s = len(user), len(errors), longest_pause(user)
        result.member_pause_s = max(
            longest_pause(itertools.chain(*members)), *map(longest_pause_while_running, members)
        )
        print(result, *sorted(set(errors))[:5], sep="\n")
