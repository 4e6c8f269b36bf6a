"""Clients that keep writing to a release, and never retry."""

import itertools
import time

from tests.cluster.load import EtcdWriter, Load, Tls
from tests.cluster.results import Attempt, Outcome


class Clients(Load):
    """Writes through the Service and the first `count` pods. With a password, clients use TLS and log in as root."""

    def __init__(self, release, password=None, count=3):
        self._release = release
        self._options = {"tls": tls(release), "login": ("root", password)} if password else {}
        service = release.get("services/etcd")["spec"]["clusterIP"]
        super().__init__(
            user=EtcdWriter(lambda: f"{service}:2379", **self._options),
            members=[PodWriter(release, ordinal, **self._options) for ordinal in range(count)],
        )

    def procedure(self, name):
        """Measure a procedure for the manual's table."""
        return self.measure(f"Helm: {name}", self._release.kind)

    def acknowledged(self):
        """Return the time at which each key was acknowledged."""
        return {key: at for writer in (self.user, *self.members) for key, at in writer.acknowledged.copy().items()}

    def missing_in(self, ordinal):
        """Return the acknowledged keys that a member lacks."""
        return set(self.acknowledged()) - PodWriter(self._release, ordinal, **self._options).stored()

    def check(self, count=3, lost=frozenset()):
        """Check that writes go on, and that each of that many members has all but `lost`. Returns the members' IDs."""
        members = self._release.wait(count)
        self.user.wait()
        for ordinal in range(count):
            assert self.missing_in(ordinal) == lost
        return members


def tls(release):
    return Tls((release.folder / "pki/etcd/ca.pem").read_bytes(), f"etcd.{release.namespace}.svc.cluster.local")


class PodWriter(EtcdWriter):
    """Writes to one of these pods, and goes on to the next after each error."""

    def __init__(self, release, *ordinals, **options):
        super().__init__(self._next_address, **options)
        self._pods = release.pods
        self._ordinals = itertools.cycle(ordinals)
        self._pod = None

    def _next_address(self):
        self._pod = self._pods.current.get(f"etcd-{next(self._ordinals)}")
        return self._pod and self._pod.address and f"{self._pod.address}:2379"

    def _write(self, key):
        started_s = time.monotonic()
        outcome, error = super()._write(key)
        running = {pod.uid for pod in self._pods.current.values() if not pod.deleted}
        if outcome is Outcome.FAILED and self._pod.uid not in running:
            # Nothing refuses connections at the address of a deleted pod. That timeout is no pause of a running member.
            self.attempts.append(Attempt(started_s, Outcome.UNREACHABLE, "the pod was deleted"))
        return outcome, error
