"""Write load on every member of a cluster, and the check that no acknowledged write is lost."""

import itertools
import threading
import time
import uuid

import grpc

from quorate.proto.rpc_pb2 import PutRequest, RangeRequest
from tests.support.cluster import Cluster
from tests.support.oracle import Member
from tests.support.rpc import unary
from tests.support.waiting import until

PREFIX = "load"


class Writer(threading.Thread):
    """Puts one new key after another through one member, and ignores failed puts."""

    def __init__(self, cluster: Cluster, member: Member) -> None:
        super().__init__(daemon=True)
        self.channel = cluster.channel(member)
        self.acknowledged: list[tuple[float, float, str]] = []  # (time sent, time acknowledged, key)
        self.stopped = threading.Event()

    def run(self) -> None:
        with self.channel:
            put = unary(self.channel, "KV/Put")
            while not self.stopped.wait(0.03):
                key, sent_at = f"{PREFIX}/{uuid.uuid4().hex}", time.monotonic()
                try:
                    put(PutRequest(key=key.encode(), value=b"x"), timeout=0.5)
                except grpc.RpcError:
                    continue
                self.acknowledged.append((sent_at, time.monotonic(), key))


class Load:
    """Runs one writer for each member during a `with` block, and then checks the data of every member."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.writers = [Writer(cluster, member) for member in cluster.members]

    def __enter__(self) -> Load:
        for writer in self.writers:
            writer.start()
        try:
            self._wait_for_every_writer()
        except BaseException:
            self._stop()
            raise
        return self

    def __exit__(self, error_type: object, *_: object) -> None:
        try:
            if error_type is not None:
                return
            self._wait_for_every_writer()
        finally:
            self._stop()
        self.cluster.agree()
        keys = {key.encode() for _, _, key in self.acknowledged()}
        prefix = PREFIX.encode()
        request = RangeRequest(key=prefix, range_end=prefix + b"\xff", keys_only=True, serializable=True)
        for member in self.cluster.members:
            assert keys <= {kv.key for kv in self.cluster.call(member, "KV/Range", request).kvs}

    def acknowledged(self) -> list[tuple[float, float, str]]:
        return [each for writer in self.writers for each in writer.acknowledged]

    def resumed(self, since: float) -> float:
        """Wait until a put sent after `since` is acknowledged, and return the time of the first acknowledgment."""
        log = self.cluster.members[0].log_tail
        return min(until(lambda: [at for sent_at, at, _ in self.acknowledged() if sent_at > since], 30, log))

    def longest_outage_s(self) -> float:
        """Return the longest time between two consecutive acknowledgments."""
        return max(later - at for at, later in itertools.pairwise(sorted(at for _, at, _ in self.acknowledged())))

    def _wait_for_every_writer(self) -> None:
        now = time.monotonic()
        until(lambda: all(writer.acknowledged and writer.acknowledged[-1][0] > now for writer in self.writers))

    def _stop(self) -> None:
        for writer in self.writers:
            writer.stopped.set()
        for writer in self.writers:
            writer.join(10)
            assert not writer.is_alive()
