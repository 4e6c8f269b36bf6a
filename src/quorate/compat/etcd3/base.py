"""The base of the client classes: the connection, the login and the translation of errors."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Final, Self

from quorate import errors
from quorate.client import BlockingClient, TlsOptions
from quorate.compat.etcd3 import exceptions
from quorate.compat.etcd3.stubs import AuthStub, ClusterStub, KVStub, LeaseStub, MaintenanceStub
from quorate.proto import rpc_pb2 as pb

Metadata = tuple[tuple[str, str], ...]

_BY_CODE: Final[dict[int, type[exceptions.Etcd3Exception]]] = {
    errors.INTERNAL: exceptions.InternalServerError,
    errors.UNAVAILABLE: exceptions.ConnectionFailedError,
    errors.DEADLINE_EXCEEDED: exceptions.ConnectionTimeoutError,
    errors.FAILED_PRECONDITION: exceptions.PreconditionFailedError,
}


@contextmanager
def translated() -> Iterator[None]:
    """Translate a stub's error to the class in `exceptions` for its status code. Other errors pass through."""
    try:
        yield
    except Exception as error:
        code = getattr(error, "code", None)
        number = code().value[0] if callable(code) else None
        kind = _BY_CODE.get(number) if isinstance(number, int) else None
        if kind is None:
            raise
        raise kind(str(error)) from error


class EtcdTokenCallCredentials:
    """Adds a token to the metadata of a grpcio call."""

    def __init__(self, access_token: str) -> None:
        self._access_token = access_token

    def __call__(self, context: object, callback: Callable[[Metadata, None], object]) -> None:  # noqa: ARG002
        callback((("token", self._access_token),), None)


class BaseClient:
    """A connection to one endpoint. `grpc_options` is accepted and ignored."""

    # Long: the parameters are python-etcd3's.
    def __init__(
        self,
        host: str = "localhost",
        port: int = 2379,
        ca_cert: str | None = None,
        cert_key: str | None = None,
        cert_cert: str | None = None,
        timeout: float | None = None,
        user: str | None = None,
        password: str | None = None,
        grpc_options: object = None,  # noqa: ARG002
    ) -> None:
        if ca_cert is not None and (cert_key is None) != (cert_cert is None):
            raise ValueError(
                "to use a secure channel ca_cert is required by itself, "
                "or cert_cert and cert_key must both be specified."
            )
        if (user is None) != (password is None):
            raise ValueError("if using authentication credentials both user and password must be specified.")
        tls = None
        if ca_cert is not None:
            tls = TlsOptions(ca_file=ca_cert, cert_file=cert_cert or "", key_file=cert_key or "")
        self.uses_secure_channel = tls is not None
        self.timeout = timeout
        self.metadata: Metadata | None = None
        self.call_credentials: EtcdTokenCallCredentials | None = None
        address = f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
        self.channel = BlockingClient(address, tls=tls, user=user or "", password=password or "")
        if user is not None and password is not None:
            try:
                self._log_in(user, password)
            except BaseException:
                self.channel.close()
                raise
        self.kvstub = KVStub(self.channel)
        self.clusterstub = ClusterStub(self.channel)
        self.leasestub = LeaseStub(self.channel)
        self.maintenancestub = MaintenanceStub(self.channel)

    def _log_in(self, user: str, password: str) -> None:
        """Verify the credentials now. Calls do not use this token: the channel obtains and renews its own."""
        request = pb.AuthenticateRequest(name=user, password=password)
        token = AuthStub(self.channel).Authenticate(request, self.timeout).token
        self.metadata = (("token", token),)
        self.call_credentials = EtcdTokenCallCredentials(token)

    def close(self) -> None:
        """Close the connection."""
        self.channel.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def _call[Answer](self, method: Callable[..., Answer], request: object) -> Answer:
        with translated():
            return method(request, self.timeout, credentials=self.call_credentials, metadata=self.metadata)
