"""Clients that keep writing to a release, and never retry."""

from tests.cluster.load import EtcdWriter, Load, Tls


class Clients(Load):
    """Writes through the Service and the first `count` pods. With a password, the clients use TLS and log in as root."""

    def __init__(self, release, password=None, count=3):
        self._release = release
        self._options = {"tls": tls(release), "login": ("root", password)} if password else {}
        service = release.get("services/etcd")["spec"]["clusterIP"]
        super().__init__(
            user=EtcdWriter(lambda: f"{service}:2379", **self._options),
            members=[pod_writer(release, ordinal, **self._options) for ordinal in range(count)],
        )

    def acknowledged(self):
        """Return the time at which each key was acknowledged."""
        return {key: at for writer in (self.user, *self.members) for key, at in writer.acknowledged.copy().items()}

    def missing_in(self, ordinal):
        """Return the acknowledged keys that a member lacks."""
        return set(self.acknowledged()) - set(pod_writer(self._release, ordinal, **self._options).stored())

    def check(self, count=3, lost=frozenset()):
        """Check that writes go on, and that each of that many members has all but `lost`. Returns the members' IDs."""
        members = self._release.wait(count)
        self.user.wait()
        for ordinal in range(count):
            assert self.missing_in(ordinal) == lost
        return members


def tls(release):
    return Tls((release.folder / "pki/etcd/ca.pem").read_bytes(), f"etcd.{release.namespace}.svc.cluster.local")


def pod_writer(release, ordinal, **options):
    def address():
        pod = release.pods.current.get(f"etcd-{ordinal}")
        return pod and pod.address and f"{pod.address}:2379"

    return EtcdWriter(address, **options)
