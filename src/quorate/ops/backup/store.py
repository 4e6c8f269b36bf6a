"""Where an archive is kept: a directory, or a prefix in an S3, Google Cloud Storage or Azure bucket.

All methods block, may be called from several threads, and raise StoreError. A `put` is atomic and durable.
"""

import errno
import os
import re
import shutil
import stat
import threading
import time
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from datetime import timedelta
from typing import IO, Any, Final, NamedTuple
from urllib.parse import unquote

lazy import obstore.store

from quorate.base import child_bugs
from quorate.base.fsync import UNSUPPORTED, full_sync, sync_dir
from quorate.base.units import human_bytes
from quorate.base.writeback import write_behind
from quorate.errors import reason_of
from quorate.interfaces import DISK_FULL
from quorate.ops.backup.bucket import OPTIONS, RejectionReason, cause_of, is_missing_object, parse_bucket
from quorate.ops.backup.credentials import client_environment, read_variables
from quorate.ops.backup.errors import ArchiveError, FullError, LockedError, MissingError, StoreError
from quorate.ops.backup.host import Host

CHUNK_BYTES: Final = 1 << 20
DOWNLOAD_CHUNK_BYTES: Final = 64 << 10  # at least; each concurrent download holds several chunks
PART_BYTES: Final = 5 << 20  # the smallest part of a multipart upload that S3 accepts
PARTS_MAX: Final = 10_000
SMALL_BYTES: Final = 256 << 10
# How long a server may be silent. This includes the time to send the request, so larger uploads get more.
RESPONSE_TIMEOUT_S: Final = 20
UPLOAD_TIMEOUT_S: Final = 180
RETRIES: Final = 5
RETRY_FOR_S: Final = 8  # obstore starts no retry of a small request later than this after the first attempt
UPLOAD_RETRY_FOR_S: Final = 280  # below 5 minutes, because obstore does not renew credentials between retries
THROTTLE_PAUSES_S: Final = (1, 2, 4)
ABANDONED_S: Final = 86400  # the age at which the temporary file of an interrupted write is deleted
RESERVE_BYTES: Final = 512 << 20  # for a member's next WAL files and the growth of its database
RESERVE_VOLUME_MIN: Final = 64 << 20  # a smaller volume cannot hold a member with its WAL
RESERVE_INODES: Final = 10_000
_TEMPORARY: Final = ".quorate-tmp-"
_SCHEME: Final = re.compile(r"([A-Za-z][A-Za-z0-9+.-]*):/")


class Entry(NamedTuple):
    """An object in a listing."""

    name: str
    size: int
    modified_s: float


class Store(ABC):
    """Objects by name. A name is a relative path with slashes."""

    url: str
    host = Host()
    """The machine from which the store is used."""
    page_size = 0
    """How many entries one request lists, or 0 if every listing reads the whole folder."""

    @abstractmethod
    def put(self, name: str, file: IO[bytes]) -> None:
        """Store the whole content of a file. Raises FullError if there is no space."""

    @abstractmethod
    def read(self, name: str) -> Iterator[bytes]:
        """Iterate over the content of an object. Raises MissingError."""

    @abstractmethod
    def entries(self, folder: str, after: str = "") -> Iterator[Entry]:
        """Iterate in name order over the objects directly in a folder whose names sort after `folder/after`."""

    @abstractmethod
    def folders(self) -> list[str]:
        """Return the names of the top-level folders."""

    @abstractmethod
    def delete(self, names: Sequence[str]) -> None:
        """Delete objects. Those that do not exist are ignored.

        Raises LockedError if the store's retention protects one of them. Some of the others may then be deleted.
        """

    def exists(self, name: str) -> bool:
        """Return whether an object exists."""
        try:
            next(self.read(name), b"")
        except MissingError:
            return False
        return True


def open_store(url: str, member_dir: str = "") -> Store:
    """Return the store for a URL or a path, without accessing it. Raises ArchiveError.

    `member_dir` is a local member's data directory, or `member` in it. An archive on that volume leaves more free.
    """
    url = url.strip()
    found = _SCHEME.match(url)
    if not url:
        raise ArchiveError("the archive's URL is empty; expected a directory, s3://, gs:// or az://")
    if "\0" in unquote(url):
        raise ArchiveError("invalid archive URL: it contains a NUL character")
    if found is None and "://" in url:  # a URL in quotes must not become a local directory
        raise ArchiveError("invalid archive URL: it must start with s3://, gs://, az:// or file://, without quotes")
    if url.startswith(("'", '"')) and not os.path.isdir(url):
        raise ArchiveError("invalid archive URL: give the directory without quotes")
    if found is None:
        return DirectoryStore(os.path.expanduser(url), member_dir)
    scheme = found[1].lower()
    if scheme in OPTIONS:
        return BucketStore(url)
    if scheme != "file":
        hint = "; for an S3-compatible server use s3://BUCKET/PREFIX?endpoint=URL" if scheme.startswith("http") else ""
        raise ArchiveError(f"unsupported URL scheme {scheme!r}: expected a directory, s3://, gs:// or az://{hint}")
    path = re.sub(r"^//(localhost)?(?=/)", "", url[len("file:") :])
    if path.startswith("//"):
        raise ArchiveError("invalid archive URL: a file URL needs an absolute path, as in file:///var/backups/etcd")
    return DirectoryStore(unquote(path), member_dir)


class DirectoryStore(Store):
    """A directory. obstore's own is not used, because it does not fsync, and makes its files readable by all."""

    def __init__(self, path: str, member_dir: str = "") -> None:
        self.url = os.path.abspath(path)
        self._member_dir = member_dir

    @contextmanager
    def _accessing(self, action: str, name: str) -> Iterator[str]:
        path = os.path.join(self.url, name)
        try:
            yield path
        except OSError as error:
            kind = FullError if error.errno in DISK_FULL else StoreError
            raise kind(f"failed to {action} {path.rstrip('/')}: {reason_of(error)}") from None

    @contextmanager
    def _folder_of(self, name: str, create: bool = False) -> Iterator[int]:
        """Yield a descriptor of an object's folder. Root does not follow links in another user's folders."""
        with ExitStack() as stack:
            folder = stack.enter_context(_opened_folder(self.url))
            for part in name.split("/")[:-1]:
                parent, is_new, is_foreign = folder, False, _is_foreign(folder)
                if create and not os.access(part, os.F_OK, dir_fd=parent):
                    with suppress(FileExistsError):
                        os.mkdir(part, 0o700, dir_fd=parent)
                        is_new = True
                if is_foreign and stat.S_ISLNK(os.lstat(part, dir_fd=parent).st_mode):
                    raise StoreError(f"{part} in {self.url} is a symbolic link; run the command as the archive's owner")
                folder = stack.enter_context(_opened_folder(part, os.O_NOFOLLOW if is_foreign else 0, parent))
                if is_new:
                    _inherit_owner(folder, parent)
                    full_sync(parent)
            yield folder

    def put(self, name: str, file: IO[bytes]) -> None:
        with self._accessing("write", name):
            size = file.seek(0, os.SEEK_END)
            file.seek(0)
            self._create()
            with self._folder_of(name, create=True) as folder:
                # Records may use the reserve, because they report the failure and let retention free space.
                if size > SMALL_BYTES or not name.endswith(".json"):
                    self._check_space(folder, size)
                with _atomic_file_in(folder, os.path.basename(name), _TEMPORARY) as target:
                    _inherit_owner(target.fileno(), folder)
                    while chunk := file.read(CHUNK_BYTES):
                        if target.write(chunk) == CHUNK_BYTES:  # one long fsync would delay a member on this disk
                            write_behind(target.fileno())

    def _create(self) -> None:
        _make_folder(self.url)

    def _check_space(self, folder: int, size: int) -> None:
        """Raise OSError if an object would use the reserve. A volume may also hold a member that is not known."""
        volume = os.fstatvfs(folder)
        total, free = volume.f_blocks * volume.f_frsize, volume.f_bavail * volume.f_frsize
        reserve, purpose = min(RESERVE_BYTES, total // 20) if total >= RESERVE_VOLUME_MIN else 0, ""
        if (needed := self._member_reserve(folder, free)) > 0:
            reserve, purpose = min(needed, total // 2), " for the member"
        if reserve and free - size < reserve:  # some network file systems report a size of 0
            problem = f"{human_bytes(free)} are free, and {human_bytes(reserve)} must stay free{purpose}"
        elif volume.f_favail < min(RESERVE_INODES, volume.f_files // 20):
            problem = f"only {volume.f_favail} inodes are free"
        else:
            return
        advice = "enlarge the volume, or run `quorate backup prune` with a shorter --keep"
        raise OSError(errno.ENOSPC, f"no space left for {human_bytes(size)}: {problem}; {advice}")

    def _member_reserve(self, folder: int, free: int) -> int:
        """Return the space that the member needs on a folder's volume, including a defragmentation."""
        path, needed = self._member_dir, 0
        with suppress(OSError):
            # Btrfs subvolumes and ZFS datasets have their own device numbers, but share their free space.
            if path and (os.stat(path).st_dev == os.fstat(folder).st_dev or shutil.disk_usage(path).free == free):
                needed = RESERVE_BYTES
                member = f"{path}/member" if os.path.isdir(f"{path}/member") else path
                needed += 2 * os.path.getsize(f"{member}/snap/db")
        return needed

    def read(self, name: str) -> Iterator[bytes]:
        with self._accessing("read", name) as path:
            try:
                with open(path, "rb") as file:
                    while chunk := file.read(CHUNK_BYTES):
                        yield chunk
            except FileNotFoundError:
                raise MissingError(name) from None

    def entries(self, folder: str, after: str = "") -> Iterator[Entry]:
        with self._accessing("list", folder) as path:
            for name in sorted(each for each in _names_in(path) if each > after):
                with suppress(FileNotFoundError):
                    found = os.stat(f"{path}/{name}")
                    if stat.S_ISREG(found.st_mode):
                        yield Entry(f"{folder}/{name}", found.st_size, found.st_mtime)

    def folders(self) -> list[str]:
        with self._accessing("list", "") as path:
            return [name for name in _names_in(path) if os.path.isdir(os.path.join(path, name))]

    def delete(self, names: Sequence[str]) -> None:
        for name in names:
            with self._accessing("delete", name), suppress(FileNotFoundError), self._folder_of(name) as folder:
                os.unlink(os.path.basename(name), dir_fd=folder)


def is_abandoned(entry: Entry, now_s: float) -> bool:
    """Return whether an entry is the temporary file of a write that was interrupted long ago."""
    return entry.name.rpartition("/")[2].startswith(_TEMPORARY) and entry.modified_s < now_s - ABANDONED_S


@contextmanager
def atomic_file(path: str, prefix: str, suffix: str = "") -> Iterator[IO[bytes]]:
    """Yield a temporary file that durably replaces `path` if the block succeeds, and is removed if it fails.

    `prefix` and `suffix` are parts of the temporary name. Raises OSError.
    """
    parent, name = os.path.split(path)
    with _opened_folder(parent or ".") as folder, _atomic_file_in(folder, name, prefix, suffix) as file:
        yield file


@contextmanager
def _atomic_file_in(folder: int, name: str, prefix: str, suffix: str = "") -> Iterator[IO[bytes]]:
    temporary = f"{prefix}{os.urandom(6).hex()}{suffix}"
    descriptor = os.open(temporary, os.O_RDWR | os.O_CREAT | os.O_EXCL, 0o600, dir_fd=folder)
    try:
        with open(descriptor, "w+b") as file:
            yield file
            file.flush()
            os.fsync(descriptor)
        os.replace(temporary, name, src_dir_fd=folder, dst_dir_fd=folder)
    except BaseException:
        with suppress(OSError):
            os.unlink(temporary, dir_fd=folder)
        raise
    full_sync(folder)


@contextmanager
def _opened_folder(path: str, flags: int = 0, parent: int | None = None) -> Iterator[int]:
    descriptor = os.open(path, os.O_RDONLY | os.O_DIRECTORY | flags, dir_fd=parent)
    try:
        yield descriptor
    finally:
        os.close(descriptor)


def _is_foreign(folder: int) -> bool:
    """Return whether this process is root, and a folder belongs to another user."""
    return os.geteuid() == 0 and os.fstat(folder).st_uid != 0


def _inherit_owner(descriptor: int, folder: int) -> None:
    """Give what root has created to the owner of its folder, whose agent could otherwise not read it."""
    if _is_foreign(folder):
        owner = os.fstat(folder)
        try:
            os.fchown(descriptor, owner.st_uid, owner.st_gid)
        except OSError as error:
            if error.errno not in (errno.EPERM, errno.EACCES, *UNSUPPORTED):
                raise  # the others come from volumes that assign owners themselves, such as NFS with root_squash


def _names_in(path: str) -> list[str]:
    try:
        return os.listdir(path)
    except FileNotFoundError:
        return []


def _make_folder(path: str) -> None:
    if not os.path.isdir(path):
        parent = os.path.dirname(path)
        _make_folder(parent)
        with suppress(FileExistsError):
            os.mkdir(path, 0o700)
        with suppress(PermissionError):
            sync_dir(parent)


class BucketStore(Store):
    """A prefix in a bucket. obstore releases the GIL while it waits, and retries failures for about a second."""

    page_size = 1000

    def __init__(self, url: str) -> None:
        self._bucket = parse_bucket(url)
        self.url = url
        self._clients: dict[tuple[object, ...], Any] = {}
        self._lock = threading.Lock()
        self._needed: set[RejectionReason] = set()  # the reasons whose workaround has succeeded
        self._from_file: dict[str, str] | None = None
        if not self._bucket.credentials_file:  # the file may appear later
            with self._accessing("open", ""):
                self._client()

    def _client(self, is_large: bool = False, **config: str) -> Any:
        """Return the client for large uploads or for all other requests, with further settings. "" unsets one."""
        with self._lock:
            path = self._bucket.credentials_file
            if path and (variables := read_variables(path)) != self._from_file:
                self._bucket = parse_bucket(self.url, variables)
                self._from_file, self._clients = variables, {}
            if (key := (is_large, *config)) not in self._clients:
                with client_environment(bool(path), config):
                    self._clients[key] = self._open(is_large, config)
            return self._clients[key]

    def _open(self, is_large: bool, config: dict[str, str]) -> Any:
        bucket = self._bucket
        kinds = {"s3": obstore.store.S3Store, "gs": obstore.store.GCSStore, "az": obstore.store.AzureStore}
        kind: Any = kinds[bucket.scheme]
        timeout_s, retries, retry_s = RESPONSE_TIMEOUT_S, RETRIES, RETRY_FOR_S
        if is_large:  # only obstore can retry a single part
            timeout_s, retries, retry_s = UPLOAD_TIMEOUT_S, 4 * RETRIES, UPLOAD_RETRY_FOR_S
        # The default limit for a whole request is 30 s, and a download can take hours.
        timeouts = {"connect_timeout": "5s", "read_timeout": timedelta(seconds=timeout_s), "timeout": "24h"}
        backoff = {"init_backoff": timedelta(seconds=0.1), "max_backoff": timedelta(seconds=1), "base": 2}
        return kind(
            bucket.name,
            prefix=bucket.prefix or None,
            config={name: value for name, value in (bucket.config | config).items() if config.get(name) != ""},
            client_options=timeouts | bucket.client_options,
            retry_config={"max_retries": retries, "retry_timeout": timedelta(seconds=retry_s), "backoff": backoff},
        )

    @contextmanager
    def _accessing(self, action: str, name: str) -> Iterator[None]:
        try:
            yield
        except KeyboardInterrupt, SystemExit, GeneratorExit:
            raise
        except BaseException as error:  # obstore also raises built-in exceptions, and a Rust panic is no Exception
            if isinstance(error, ArithmeticError | AssertionError | AttributeError | LookupError | TypeError):
                child_bugs.report("backup", "failing a request to the store", error)
            if action == "read" and is_missing_object(error):
                raise MissingError(name) from None
            where = f"{name} in {self.url}" if name else self.url
            text = f"failed to {action} {where}: {cause_of(error, self._from_file)}"
            if RejectionReason.LOCKED.matches(error):
                raise LockedError(text) from None
            if RejectionReason.FULL.matches(error):
                raise FullError(text) from None
            if action == "write" and self._bucket.scheme == "s3" and RejectionReason.DENIED.matches(error):
                text += "; check the permissions, and if the bucket requires encryption, the URL option sse"
            raise StoreError(text) from None

    def _adapting(self, request: Callable[..., None], reason: RejectionReason, **workaround: str) -> None:
        """Make a request, with other S3 settings if the server needs them. No settings suit every server."""
        if reason not in self._needed:
            try:
                request()
            except Exception as error:
                if self._bucket.scheme != "s3" or not reason.matches(error) or RejectionReason.LOCKED.matches(error):
                    raise
            else:
                return
        request(**workaround)
        self._needed.add(reason)

    def put(self, name: str, file: IO[bytes]) -> None:
        def upload(**config: str) -> None:
            size = file.seek(0, os.SEEK_END)
            file.seek(0)
            client = self._client(size > SMALL_BYTES, **config)
            if size <= SMALL_BYTES:
                _retried(client.put, name, file.read(), use_multipart=False)
            elif size <= PART_BYTES:
                client.put(name, file.read(), use_multipart=False)
            else:
                chunks = iter(lambda: file.read(CHUNK_BYTES), b"")
                client.put(name, chunks, chunk_size=max(PART_BYTES, size // PARTS_MAX + 1), max_concurrency=2)

        with self._accessing("write", name):
            try:
                self._adapting(upload, RejectionReason.NO_CHECKSUM, checksum_algorithm="sha256")
            except Exception as error:
                # If only the response to an earlier attempt was lost, an immutable bucket refuses this one.
                if not (RejectionReason.PERMANENT.matches(error) and self._has(name, file)):
                    raise

    def _has(self, name: str, file: IO[bytes]) -> bool:
        """Return whether an object exists with the content of a file."""
        file.seek(0)
        try:
            return all(chunk == file.read(len(chunk)) for chunk in self.read(name)) and not file.read(1)
        except ArchiveError:
            return False

    def read(self, name: str) -> Iterator[bytes]:
        """Resume an interrupted download as long as it makes progress. obstore does so only within RETRY_FOR_S."""
        with self._accessing("read", name):
            meta, chunk, rest = _retried(self._start_download, name, None)
            size, version, done = meta["size"], meta["e_tag"], 0
            while chunk:
                done += len(chunk)
                yield chunk
                if done >= size:
                    return
                try:
                    chunk = next(rest)
                except Exception:
                    if not version:
                        raise
                    _, chunk, rest = _retried(self._start_download, name, {"range": (done, size), "if_match": version})
            if done < size:
                raise EOFError(f"the download ended after {done} of {size} bytes")

    def _start_download(self, name: str, options: object) -> tuple[dict[str, Any], bytes, Iterator[bytes]]:
        try:
            response = self._client().get(name, options=options)
        except Exception as error:
            if not RejectionReason.NO_CUSTOMER_KEY.matches(error):
                raise
            # With a credentials file, version 0.3.0 wrote objects without the key.
            response = self._client(azure_storage_encryption_key="").get(name, options=options)
        chunks = map(bytes, response.stream(DOWNLOAD_CHUNK_BYTES))
        return response.meta, next(chunks, b""), chunks

    def entries(self, folder: str, after: str = "") -> Iterator[Entry]:
        offset, previous, start = f"{folder}/{after}", "", len(folder) + 1
        pages: Any = None

        def next_page() -> Any:
            nonlocal pages, offset, previous
            if pages is None:
                offset, previous = max(offset, previous), ""
                pages = self._client().list(
                    folder, offset=offset if offset[start:] else None, chunk_size=self.page_size
                )
            try:
                return next(pages, None)
            except Exception:
                pages = None  # a listing that has failed would appear to be complete
                raise

        with self._accessing("list", folder):
            while page := _retried(next_page):
                found = []
                for each in page:
                    if (name := each["path"]).rfind("/") + 1 != start:
                        continue
                    if name < previous:
                        raise ValueError("the store does not list objects in name order, so it cannot hold an archive")
                    previous = name
                    if name > offset:  # some servers ignore the offset
                        found.append(tuple.__new__(Entry, (name, each["size"], each["last_modified"].timestamp())))
                del page
                yield from found

    def folders(self) -> list[str]:
        with self._accessing("list", ""):
            return list(_retried(self._client().list_with_delimiter)["common_prefixes"])

    def delete(self, names: Sequence[str]) -> None:
        def delete(**config: str) -> None:
            client = self._client(False, **config)
            if not _delete(client, list(names)):  # only S3 ignores missing objects
                for name in names:
                    _delete(client, [name])

        with self._accessing("delete from", ""):
            self._adapting(delete, RejectionReason.PERMANENT, disable_bulk_delete="true")


def _delete(client: Any, names: list[str]) -> bool:
    """Delete objects, and return False if the request stopped at a missing one."""
    try:
        _retried(client.delete, names)
    except FileNotFoundError as error:
        if not is_missing_object(error):
            raise
        return False
    return True


def _retried[T](request: Callable[..., T], *args: object, **kwargs: object) -> T:
    """Make a request. Retry it once if it stalls, and after pauses if it is throttled.

    Longer retries in obstore would not cover a batch deletion, or a listing that stalls after its headers.
    """
    pauses_s, has_stalled = iter(THROTTLE_PAUSES_S), False
    while True:
        begun_s = time.monotonic()
        try:
            return request(*args, **kwargs)
        except Exception as error:
            if not has_stalled and time.monotonic() - begun_s >= RESPONSE_TIMEOUT_S:
                has_stalled = True
            elif RejectionReason.THROTTLED.matches(error) and (pause_s := next(pauses_s, 0)):
                time.sleep(pause_s)
            else:
                raise
