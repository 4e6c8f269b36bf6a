"""What a start asks of the database, besides its consistent index."""

from __future__ import annotations

from typing import Final

from quorate.base.start_error import StartError
from quorate.errors import CorruptError
from quorate.interfaces import Log
from quorate.membership.cluster import Cluster
from quorate.membership.version import SERVER_VERSION, V3_5, Version, parse_version, storage_steps
from quorate.raft.types import ConfState
from quorate.storage.backend import Backend
from quorate.storage.schema import META, STORAGE_VERSION

_CALLER: Final = "etcdserver/bootstrap.go"


def configuration(backend: Backend, log: Log) -> ConfState:
    """Return raft's configuration as of the database's consistent index."""
    cluster = Cluster(log)
    cluster.load(backend)
    voters = [member.id for member in cluster.voters()]
    if not voters:
        raise CorruptError(backend.path, -1, "bucket members: no voter")
    return ConfState(voters, [member.id for member in cluster.member_list() if member.is_learner])


def stored_version(backend: Backend) -> Version:
    """Return the database's storage version; 3.5 stands for everything below 3.6."""
    stored = backend.get(META, STORAGE_VERSION)
    try:
        return V3_5 if not stored else parse_version(stored.decode("latin-1"))
    except ValueError as error:
        raise CorruptError(backend.path, -1, f"bucket meta: storageVersion: {error}") from error


def check_storage_version(backend: Backend, log: Log) -> None:
    """Refuse a database that a later etcd has made its own."""
    try:
        storage_steps(stored_version(backend), SERVER_VERSION)
    except ValueError as error:
        log.error(_CALLER, "Failed to validate schema", error=str(error))  # noqa: TRY400
        raise StartError(str(error)) from None
