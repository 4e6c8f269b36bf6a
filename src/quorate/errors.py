"""The errors that the server returns to clients: a gRPC status code and etcd's exact text.

Clients match on the text, so each constant is part of the API (etcd: api/v3rpc/rpctypes/error.go). The constants are
created once and passed as values; nothing on the hot path raises them.
"""

from quorate._typing import Final

# gRPC status codes (grpc: codes/codes.go).
OK: Final = 0
CANCELED: Final = 1
UNKNOWN: Final = 2
INVALID_ARGUMENT: Final = 3
DEADLINE_EXCEEDED: Final = 4
NOT_FOUND: Final = 5
ALREADY_EXISTS: Final = 6
PERMISSION_DENIED: Final = 7
RESOURCE_EXHAUSTED: Final = 8
FAILED_PRECONDITION: Final = 9
ABORTED: Final = 10
OUT_OF_RANGE: Final = 11
UNIMPLEMENTED: Final = 12
INTERNAL: Final = 13
UNAVAILABLE: Final = 14
DATA_LOSS: Final = 15
UNAUTHENTICATED: Final = 16

CODE_NAMES: Final = (
    "OK", "Canceled", "Unknown", "InvalidArgument", "DeadlineExceeded", "NotFound", "AlreadyExists",
    "PermissionDenied", "ResourceExhausted", "FailedPrecondition", "Aborted", "OutOfRange", "Unimplemented",
    "Internal", "Unavailable", "DataLoss", "Unauthenticated",
)  # fmt: skip


class RpcError(Exception):
    """A failed call: `code` is a gRPC status code, `text` the status message that the client sees."""

    def __init__(self, code: int, text: str) -> None:
        super().__init__(text)
        self.code = code
        self.text = text

    def __reduce__(self) -> tuple[object, ...]:
        return type(self), (self.code, self.text), vars(self)


_STATUS: Final = "rpc error: code = "
_DESCRIPTION: Final = " desc = "


def rpc_text(error: RpcError) -> str:
    """Format an error as grpc-go prints a status."""
    code = CODE_NAMES[error.code] if error.code < len(CODE_NAMES) else str(error.code)
    return f"{_STATUS}{code}{_DESCRIPTION}{error.text}"


def read_rpc_text(text: str) -> RpcError:
    """Parse an error that grpc-go has printed. Any other text becomes an error with the code UNKNOWN."""
    code, found, description = text.removeprefix(_STATUS).partition(_DESCRIPTION)
    if not text.startswith(_STATUS) or not found:
        return RpcError(UNKNOWN, text)
    return RpcError(CODE_NAMES.index(code) if code in CODE_NAMES else UNKNOWN, description)


class CorruptError(Exception):
    """The member's own disk or state is corrupt. The member must stop and report this error.

    `path` names the file and `offset` the first invalid byte, or -1 if the corruption has no single location.
    """

    def __init__(self, path: str, offset: int, text: str) -> None:
        super().__init__(f"{path}: offset {offset}: {text}" if offset >= 0 else f"{path}: {text}")
        self.path = path
        self.offset = offset
        self.text = text

    def __reduce__(self) -> tuple[object, ...]:
        return type(self), (self.path, self.offset, self.text), vars(self)


class LocalDamageError(CorruptError):
    """This member's own files are damaged, so replacing the member repairs it. No other error allows a replacement.

    Do not raise this for anything that every member would get, such as an invalid entry: another disk would not help.
    """


class LostEntriesError(CorruptError):
    """The Raft log lacks entries that this member has acknowledged or applied, as after a revert of its volume."""


_STORAGE_MARK: Final = "from_storage"

# Consensus, apply and storage, as prefixes of module names.
_ESSENTIAL: Final = (
    "quorate.raft.",
    "quorate.server.consensus.",
    "quorate.server.apply.",
    "quorate.storage.",
    "quorate.lease.",
    "quorate.mvcc.store",
    "quorate.mvcc.key_",
    "quorate.mvcc.sorted_keys",
    "quorate.mvcc.value_cache",
    "quorate.mvcc.compaction",
)
_CHECKS_REQUESTS: Final = "quorate.server.consensus.proposer"  # the last step of a handler


def storage_error(error: OSError) -> OSError:
    """Mark an error as coming from the member's own disk, and return it.

    This sets an attribute instead of using a subclass, so that the error stays a FileNotFoundError and so on.
    """
    setattr(error, _STORAGE_MARK, True)
    return error


def is_fatal(error: BaseException) -> bool:
    """Return whether a caught error means that the member's disk or state cannot be trusted, so that it must stop.

    That includes a bug that has interrupted consensus, apply or storage. The traceback shows this for any caller,
    so the hot path needs no handlers of its own.
    """
    if isinstance(error, CorruptError) or hasattr(error, _STORAGE_MARK):
        return True
    if isinstance(error, (RpcError, OSError, MemoryError)) or error.__traceback__ is None:
        return False
    trace = error.__traceback__.tb_next  # the first frame has caught the error
    while trace is not None:
        module = str(trace.tb_frame.f_globals.get("__name__"))
        if module.startswith(_ESSENTIAL) and module != _CHECKS_REQUESTS:
            return True
        trace = trace.tb_next
    return False


def _etcd(code: int, text: str) -> RpcError:
    return RpcError(code, "etcdserver: " + text)


EMPTY_KEY: Final = _etcd(INVALID_ARGUMENT, "key is not provided")
KEY_NOT_FOUND: Final = _etcd(INVALID_ARGUMENT, "key not found")
VALUE_PROVIDED: Final = _etcd(INVALID_ARGUMENT, "value is provided")
LEASE_PROVIDED: Final = _etcd(INVALID_ARGUMENT, "lease is provided")
TOO_MANY_OPS: Final = _etcd(INVALID_ARGUMENT, "too many operations in txn request")
DUPLICATE_KEY: Final = _etcd(INVALID_ARGUMENT, "duplicate key given in txn request")
INVALID_CLIENT_API_VERSION: Final = _etcd(INVALID_ARGUMENT, "invalid client api version")
INVALID_SORT_OPTION: Final = _etcd(INVALID_ARGUMENT, "invalid sort option")
MEMBER_BAD_URLS: Final = _etcd(INVALID_ARGUMENT, "given member URLs are invalid")
REQUEST_TOO_LARGE: Final = _etcd(INVALID_ARGUMENT, "request is too large")
USER_EMPTY: Final = _etcd(INVALID_ARGUMENT, "user name is empty")
ROLE_EMPTY: Final = _etcd(INVALID_ARGUMENT, "role name is empty")
NAME_TOO_LONG: Final = _etcd(INVALID_ARGUMENT, "name is longer than 32768 bytes")
AUTH_FAILED: Final = _etcd(INVALID_ARGUMENT, "authentication failed, invalid user ID or password")
PERMISSION_NOT_GIVEN: Final = _etcd(INVALID_ARGUMENT, "permission not given")
INVALID_AUTH_MGMT: Final = _etcd(INVALID_ARGUMENT, "invalid auth management")
AUTH_OLD_REVISION: Final = _etcd(INVALID_ARGUMENT, "revision of auth store is old")
WRONG_DOWNGRADE_VERSION_FORMAT: Final = _etcd(INVALID_ARGUMENT, "wrong downgrade target version format")
INVALID_DOWNGRADE_TARGET_VERSION: Final = _etcd(INVALID_ARGUMENT, "invalid downgrade target version")

COMPACTED: Final = _etcd(OUT_OF_RANGE, "mvcc: required revision has been compacted")
FUTURE_REV: Final = _etcd(OUT_OF_RANGE, "mvcc: required revision is a future revision")
LEASE_TTL_TOO_LARGE: Final = _etcd(OUT_OF_RANGE, "too large lease TTL")

NO_SPACE: Final = _etcd(RESOURCE_EXHAUSTED, "mvcc: database space exceeded")

LEASE_NOT_FOUND: Final = _etcd(NOT_FOUND, "requested lease not found")
MEMBER_NOT_FOUND: Final = _etcd(NOT_FOUND, "member not found")

LEASE_EXIST: Final = _etcd(FAILED_PRECONDITION, "lease already exists")
MEMBER_EXIST: Final = _etcd(FAILED_PRECONDITION, "member ID already exist")
PEER_URL_EXIST: Final = _etcd(FAILED_PRECONDITION, "Peer URLs already exists")
MEMBER_NOT_LEARNER: Final = _etcd(FAILED_PRECONDITION, "can only promote a learner member")
LEARNER_NOT_READY: Final = _etcd(FAILED_PRECONDITION, "can only promote a learner member which is in sync with leader")
TOO_MANY_LEARNERS: Final = _etcd(FAILED_PRECONDITION, "too many learner members in cluster")
ROOT_USER_NOT_EXIST: Final = _etcd(FAILED_PRECONDITION, "root user does not exist")
ROOT_ROLE_NOT_EXIST: Final = _etcd(FAILED_PRECONDITION, "root user does not have root role")
USER_ALREADY_EXIST: Final = _etcd(FAILED_PRECONDITION, "user name already exists")
USER_NOT_FOUND: Final = _etcd(FAILED_PRECONDITION, "user name not found")
ROLE_ALREADY_EXIST: Final = _etcd(FAILED_PRECONDITION, "role name already exists")
ROLE_NOT_FOUND: Final = _etcd(FAILED_PRECONDITION, "role name not found")
ROLE_NOT_GRANTED: Final = _etcd(FAILED_PRECONDITION, "role is not granted to the user")
PERMISSION_NOT_GRANTED: Final = _etcd(FAILED_PRECONDITION, "permission is not granted to the role")
AUTH_NOT_ENABLED: Final = _etcd(FAILED_PRECONDITION, "authentication is not enabled")
NOT_LEADER: Final = _etcd(FAILED_PRECONDITION, "not leader")
NOT_SUPPORTED_FOR_LEARNER: Final = _etcd(FAILED_PRECONDITION, "rpc not supported for learner")
BAD_LEADER_TRANSFEREE: Final = _etcd(FAILED_PRECONDITION, "bad leader transferee")
CLUSTER_VERSION_UNAVAILABLE: Final = _etcd(FAILED_PRECONDITION, "cluster version not found during downgrade")
DOWNGRADE_IN_PROCESS: Final = _etcd(FAILED_PRECONDITION, "cluster has a downgrade job in progress")
NO_INFLIGHT_DOWNGRADE: Final = _etcd(FAILED_PRECONDITION, "no inflight downgrade job")

PERMISSION_DENIED_ERROR: Final = _etcd(PERMISSION_DENIED, "permission denied")
INVALID_AUTH_TOKEN: Final = _etcd(UNAUTHENTICATED, "invalid auth token")

# These two are sent with the code Unknown, although etcd's constants declare other codes.
MEMBER_NOT_ENOUGH_STARTED: Final = _etcd(UNKNOWN, "re-configuration failed due to not enough started members")
TOO_MANY_REQUESTS: Final = _etcd(UNKNOWN, "too many requests")

NO_LEADER: Final = _etcd(UNAVAILABLE, "no leader")
NOT_READY: Final = _etcd(UNAVAILABLE, "no leader since this member started")
# NOT_READY for etcd's Go client, which retries a write on another endpoint only after this text (client/v3/retry.go).
NOT_READY_GO: Final = RpcError(UNAVAILABLE, "there is no connection available")
WAITING: Final = "etcdserver: member is waiting: "  # followed by the reason; the call was not executed
DUPLICATE_WATCH_ID: Final = "mvcc: duplicate watch ID provided on the WatchStream"  # a cancel reason
FILES_GONE: Final = _etcd(
    UNAVAILABLE,
    "this member's data directory was deleted or moved, so it accepts no writes; its open files may be the only copy "
    "of the data: run `etcdctl snapshot save` on this member before you stop it",
)
LEADER_CHANGED: Final = _etcd(UNAVAILABLE, "leader changed")
STOPPED: Final = _etcd(UNAVAILABLE, "server stopped")
TIMEOUT: Final = _etcd(UNAVAILABLE, "request timed out")
TIMEOUT_DUE_TO_LEADER_FAIL: Final = _etcd(UNAVAILABLE, "request timed out, possibly due to previous leader failure")
TIMEOUT_DUE_TO_CONNECTION_LOST: Final = _etcd(UNAVAILABLE, "request timed out, possibly due to connection lost")
UNHEALTHY: Final = _etcd(UNAVAILABLE, "unhealthy cluster")

# A proposal that no leader accepted fails as if the client's deadline had passed (etcd: parseProposeCtxErr). Any proxy
# may send that status for an applied write, so this object gets a trailer that tells them apart (`wire.grpc`).
NEVER_PROPOSED: Final = RpcError(DEADLINE_EXCEEDED, "context deadline exceeded")

CORRUPT: Final = _etcd(DATA_LOSS, "corrupt cluster")

UNKNOWN_METHOD: Final = _etcd(UNKNOWN, "unknown method")


def reason_of(error: OSError) -> str:
    """Return the reason of an operating system error, worded as in Go."""
    text = error.strerror or str(error)
    return text[:1].lower() + text[1:]


def path_error(verb: str, path: str, error: OSError) -> str:
    """Format a failed file operation as Go does: "open x: permission denied"."""
    return f"{verb} {error.filename or path}: {reason_of(error)}"
