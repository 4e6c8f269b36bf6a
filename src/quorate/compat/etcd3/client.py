"""The complete client class. `timeout` limits every call, in seconds; without it, calls have no deadline."""

import shutil
import tempfile
from typing import IO

from quorate.client import EtcdError
from quorate.compat.etcd3.base import EtcdTokenCallCredentials, translated
from quorate.compat.etcd3.keys import KVMetadata, Transactions
from quorate.compat.etcd3.locks import LockClient
from quorate.compat.etcd3.members import Alarm, MemberClient, Status
from quorate.compat.etcd3.stubs import rpc_error
from quorate.proto import rpc_pb2 as pb

__all__ = ["Alarm", "Etcd3Client", "EtcdTokenCallCredentials", "KVMetadata", "Status", "Transactions", "client"]


class Etcd3Client(LockClient, MemberClient):
    """A client of one endpoint, with all methods of python-etcd3. As a context manager, it is closed on exit.

    `timeout` limits every call, in seconds. `ca_cert` enables TLS. `grpc_options` is accepted and ignored. The
    attribute `channel` is the underlying `BlockingClient`, and `transactions` builds the parts of a transaction.
    """

    def defragment(self) -> None:
        """Defragment the member's database, to free disk space."""
        self._call(self.maintenancestub.Defragment, pb.DefragmentRequest())

    def hash(self) -> int:
        """Return the hash of the member's database."""
        return self._call(self.maintenancestub.Hash, pb.HashRequest()).hash

    def snapshot(self, file_obj: IO[bytes]) -> None:
        """Write a snapshot to a file object. It is downloaded to a temporary file and verified first."""
        with tempfile.TemporaryDirectory() as folder, translated():
            try:
                self.channel.snapshot(f"{folder}/db")
            except EtcdError as error:
                raise rpc_error(error) from None
            with open(f"{folder}/db", "rb") as source:
                shutil.copyfileobj(source, file_obj)


client = Etcd3Client
