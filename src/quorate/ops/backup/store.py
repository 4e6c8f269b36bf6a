"""Where an archive is kept: a directory, or a prefix in an S3, Google Cloud Storage or Azure bucket.

All methods block, may be called from several threads, and raise StoreError. A `put` is atomic and durable.
"""

from __future__ import annotations

import errno
import os
import re
import shutil
import stat
import time
from abc import ABC, abstractmethod
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from datetime import timedelta
from functools import cached_property
from typing import IO, Any, Final, NamedTuple
from urllib.parse import unquote

from quorate.base.fsync import sync_dir
from quorate.base.units import human_bytes
from quorate.errors import reason_of
from quorate.ops.backup.bucket import OPTIONS, cause_of, is_missing_object, parse_bucket
from quorate.ops.backup.errors import ArchiveError, FullError, MissingError, StoreError

CHUNK_BYTES: Final = 1 << 20
PART_BYTES: Final = 5 << 20  # the smallest part of a multipart upload that S3 accepts
PARTS_MAX: Final = 10_000
SMALL_BYTES: Final = 256 << 10
# How long a server may be silent. This includes the time to send the request, so larger uploads get more.
RESPONSE_TIMEOUT_S: Final = 20
UPLOAD_TIMEOUT_S: Final = 180
RETRIES: Final = 5
RETRY_FOR_S: Final = 8  # no retry starts later than this after the first attempt
ABANDONED_S: Final = 86400  # the age at which the temporary file of an interrupted write is deleted
RESERVE_BYTES: Final = 512 << 20  # for a member's next WAL files and the growth of its database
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
        """Delete objects. Those that do not exist are ignored."""

    def exists(self, name: str) -> bool:
        """Return whether an object exists."""
        try:
            next(self.read(name), b"")
        except MissingError:
            return False
        return True


def open_store(url: str, member_dir: str = "") -> Store:
    """Return the store for a URL or a path, without accessing it. Raises ArchiveError.

    `member_dir` is the data directory of a local member. A directory on the same volume leaves more space free.
    """
    url = url.strip()
    found = _SCHEME.match(url)
    if not url:
        raise ArchiveError("the archive's URL is empty; expected a directory, s3://, gs:// or az://")
    if "\0" in unquote(url):
        raise ArchiveError("invalid archive URL: it contains a NUL character")
    if found is None and "://" in url:  # a URL in quotes must not become a local directory
        raise ArchiveError("invalid archive URL: it must start with s3://, gs://, az:// or file://, without quotes")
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
            kind = FullError if error.errno in (errno.ENOSPC, errno.EDQUOT) else StoreError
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
                    os.fsync(parent)
            yield folder

    def put(self, name: str, file: IO[bytes]) -> None:
        with self._accessing("write", name):
            size = file.seek(0, os.SEEK_END)
            file.seek(0)
            _make_folder(self.url)
            with self._folder_of(name, create=True) as folder:
                # Records may use the reserve, because they report the failure and let retention free space.
                if size > SMALL_BYTES or not (name.endswith(".json") or "/heads/" in name):
                    self._check_space(folder, size)
                with _atomic_file_in(folder, os.path.basename(name), _TEMPORARY) as target:
                    _inherit_owner(target.fileno(), folder)
                    shutil.copyfileobj(file, target, CHUNK_BYTES)

    def _check_space(self, folder: int, size: int) -> None:
        """Raise OSError if an object would use the reserve. Every volume has one, because any may hold a member."""
        volume = os.fstatvfs(folder)
        total, free = volume.f_blocks * volume.f_frsize, volume.f_bavail * volume.f_frsize
        reserve, purpose = min(RESERVE_BYTES, total // 20), ""
        if (needed := self._member_reserve(folder, free)) > 0:
            reserve, purpose = min(needed, total // 2), " for the member"
        if total and free - size < reserve:  # some network file systems report no sizes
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
                needed += 2 * os.path.getsize(f"{path}/member/snap/db")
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


def is_abandoned(entry: Entry) -> bool:
    """Return whether an entry is the temporary file of a write that was interrupted long ago."""
    return entry.name.rpartition("/")[2].startswith(_TEMPORARY) and entry.modified_s < time.time() - ABANDONED_S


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
    os.fsync(folder)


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
            if error.errno not in (errno.EPERM, errno.EACCES, errno.EINVAL, errno.ENOTSUP, errno.ENOSYS):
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
    """A prefix in a bucket. obstore releases the GIL while it waits, and retries what is safe to retry."""

    page_size = 1000

    def __init__(self, url: str) -> None:
        self._bucket = parse_bucket(url)
        self.url = url
        with self._accessing("open", ""):
            self._store = self._open(RESPONSE_TIMEOUT_S)

    @cached_property
    def _uploader(self) -> Any:
        return self._open(UPLOAD_TIMEOUT_S)

    def _open(self, timeout_s: float) -> Any:
        from obstore.store import AzureStore, GCSStore, S3Store

        bucket = self._bucket
        kind: Any = {"s3": S3Store, "gs": GCSStore, "az": AzureStore}[bucket.scheme]
        # The default limit for a whole request is 30 s, and a download can take hours.
        timeouts = {"connect_timeout": "5s", "read_timeout": timedelta(seconds=timeout_s), "timeout": "24h"}
        backoff = {"init_backoff": timedelta(seconds=0.1), "max_backoff": timedelta(seconds=1), "base": 2}
        return kind(
            bucket.name,
            prefix=bucket.prefix or None,
            config=bucket.config,
            client_options=timeouts | bucket.client_options,
            retry_config={"max_retries": RETRIES, "retry_timeout": timedelta(seconds=RETRY_FOR_S), "backoff": backoff},
        )

    @contextmanager
    def _accessing(self, action: str, name: str) -> Iterator[None]:
        try:
            yield
        except (KeyboardInterrupt, SystemExit, GeneratorExit):
            raise
        except BaseException as error:  # obstore also raises built-in exceptions, and a Rust panic is no Exception
            if action == "read" and is_missing_object(error):
                raise MissingError(name) from None
            where = f"{name} in {self.url}" if name else self.url
            raise StoreError(f"failed to {action} {where}: {cause_of(error)}") from None

    def put(self, name: str, file: IO[bytes]) -> None:
        with self._accessing("write", name):
            size = file.seek(0, os.SEEK_END)
            file.seek(0)
            store = self._store if size <= SMALL_BYTES else self._uploader
            if size <= PART_BYTES:
                store.put(name, file.read(), use_multipart=False)
            else:
                chunks = iter(lambda: file.read(CHUNK_BYTES), b"")
                store.put(name, chunks, chunk_size=max(PART_BYTES, size // PARTS_MAX + 1), max_concurrency=2)

    def read(self, name: str) -> Iterator[bytes]:
        """Resume an interrupted download as long as it makes progress. obstore does so only within RETRY_FOR_S."""
        with self._accessing("read", name):
            response = self._store.get(name)
            size, version, done = response.meta["size"], response.meta["e_tag"], 0
            while True:
                start = done
                try:
                    for chunk in response.stream(CHUNK_BYTES):
                        done += len(chunk)
                        yield bytes(chunk)
                except Exception:
                    if done == start or not version:
                        raise
                if done == size:
                    return
                if done == start:
                    raise EOFError(f"the download ended after {done} of {size} bytes")
                response = self._store.get(name, options={"range": (done, size), "if_match": version})

    def entries(self, folder: str, after: str = "") -> Iterator[Entry]:
        offset = f"{folder}/{after}"
        with self._accessing("list", folder):
            for page in self._store.list(folder, offset=offset if after else None, chunk_size=self.page_size):
                for each in page:  # some servers ignore the offset
                    if each["path"] > offset and each["path"].rpartition("/")[0] == folder:
                        yield Entry(each["path"], each["size"], each["last_modified"].timestamp())

    def folders(self) -> list[str]:
        with self._accessing("list", ""):
            return list(self._store.list_with_delimiter()["common_prefixes"])

    def delete(self, names: Sequence[str]) -> None:
        with self._accessing("delete from", ""):
            if not self._delete(list(names)):  # only S3 ignores missing objects
                for name in names:
                    self._delete(name)

    def _delete(self, names: str | list[str]) -> bool:
        try:
            self._store.delete(names)
        except FileNotFoundError as error:
            if not is_missing_object(error):
                raise
            return False
        return True
