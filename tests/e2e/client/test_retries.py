"""The client and etcdctl repeat a write only if the server has certainly not executed it.

The tests cover two such cases. In the first, the server rejects a call because the auth revision has changed, and the
client has no token to refresh (as with certificate authentication). In the second, a member without a leader returns
DeadlineExceeded before the caller's own deadline, and marks the write as never proposed.
"""

import asyncio
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import grpc
import pytest

from quorate import errors
from quorate.client import BlockingClient, Client, DeadlineError
from quorate.proto import rpc_pb2 as pb
from tests.support.oracle import QUORATE_ETCDCTL, run

REFUSALS = 4
USERS_CHANGED = (grpc.StatusCode.INVALID_ARGUMENT, errors.AUTH_OLD_REVISION.text, ())
NO_LEADER = (grpc.StatusCode.DEADLINE_EXCEEDED, "context deadline exceeded", (("quorate-not-proposed", "true"),))
PROXY_TIMEOUT = (grpc.StatusCode.DEADLINE_EXCEEDED, "context deadline exceeded", ())


class Puts(grpc.GenericRpcHandler):
    """A fake gRPC server that rejects the first REFUSALS put requests, and accepts later ones."""

    def __init__(self, refusal: tuple) -> None:
        self.calls = 0
        self._refusal = refusal

    def service(self, _: grpc.HandlerCallDetails) -> grpc.RpcMethodHandler:
        return grpc.unary_unary_rpc_method_handler(
            self._put, pb.PutRequest.FromString, pb.PutResponse.SerializeToString
        )

    def _put(self, _: pb.PutRequest, context: grpc.ServicerContext) -> pb.PutResponse:
        self.calls += 1
        if self.calls <= REFUSALS:
            code, text, trailers = self._refusal
            context.set_trailing_metadata(trailers)
            context.abort(code, text)
        return pb.PutResponse()


@pytest.fixture(params=[USERS_CHANGED, NO_LEADER], ids=["users changed", "no leader"])
def server(request: pytest.FixtureRequest) -> Iterator[tuple[Puts, str]]:
    puts = Puts(request.param)
    running = grpc.server(ThreadPoolExecutor(2), handlers=[puts])
    port = running.add_insecure_port("127.0.0.1:0")
    running.start()
    yield puts, f"127.0.0.1:{port}"
    running.stop(None)


def test_client_retries_put_that_server_did_not_execute(server: tuple[Puts, str]) -> None:
    puts, endpoint = server

    async def put() -> None:
        async with Client(endpoint, timeout_s=30) as client:
            await client.put("k", "v")

    asyncio.run(put())
    assert puts.calls == REFUSALS + 1


def test_etcdctl_retries_put_that_server_did_not_execute(server: tuple[Puts, str]) -> None:
    puts, endpoint = server
    done = run(*QUORATE_ETCDCTL, f"--endpoints={endpoint}", "--command-timeout=30s", "put", "k", "v")
    assert (done.returncode, done.stdout) == (0, "OK\n"), done.stderr
    assert puts.calls == REFUSALS + 1


@pytest.mark.parametrize("server", [PROXY_TIMEOUT], indirect=True)
def test_write_is_not_repeated_after_an_unmarked_timeout(server: tuple[Puts, str]) -> None:
    puts, endpoint = server
    with BlockingClient(endpoint, timeout_s=30) as client, pytest.raises(DeadlineError) as caught:
        client.put("k", "v")
    assert (caught.value.maybe_applied, puts.calls) == (True, 1)
    done = run(*QUORATE_ETCDCTL, f"--endpoints={endpoint}", "--command-timeout=30s", "put", "k", "v")
    assert (done.returncode, puts.calls) == (1, 2), done.stderr
