"""Where an archive is kept: a directory, or a prefix in an S3, Google Cloud Storage or Azure bucket.

All methods block, may be called from several threads, and raise StoreError. A `put` is atomic and durable.
"""

from __future__ import annotations

import os
import re
import shutil
import tempfile
import time
from abc import ABC, abstractmethod
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from datetime import timedelta
from typing import IO, Any, Final, NamedTuple
from urllib.parse import parse_qsl, unquote, urlsplit

from quorate.errors import reason_of
from quorate.ops.backup.errors import ArchiveError, MissingError, StoreError

CHUNK_BYTES: Final = 1 << 20
PART_BYTES: Final = 5 << 20  # the smallest part of a multipart upload that S3 accepts
PARTS_MAX: Final = 10_000
ABANDONED_S: Final = 86400  # the age at which the temporary file of an interrupted write is deleted
_TEMPORARY: Final = ".quorate-tmp-"
_SCHEME: Final = re.compile(r"([A-Za-z][A-Za-z0-9+.-]*):/")
# The options that a URL's query may set, with obstore's names. Credentials come only from the environment.
_OPTIONS: Final = {
    "s3": {"endpoint": "endpoint", "region": "region"},
    "gs": {},
    "az": {"endpoint": "endpoint", "account": "account_name"},
}
_ENDPOINT_VARIABLES: Final = ("AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT")


class Entry(NamedTuple):
    """An object in a listing."""

    name: str
    size: int
    modified_s: float


class Store(ABC):
    """Objects by name. A name is a relative path with slashes."""

    url: str

    @abstractmethod
    def put(self, name: str, file: IO[bytes]) -> None:
        """Store the whole content of a file."""

    @abstractmethod
    def read(self, name: str) -> Iterator[bytes]:
        """Iterate over the content of an object. Raises MissingError."""

    @abstractmethod
    def entries(self, folder: str) -> Iterator[Entry]:
        """Iterate over the objects in a folder, in any order."""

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


def open_store(url: str) -> Store:
    """Return the store for a URL or a path, without accessing it. Raises ArchiveError."""
    url = url.strip()
    found = _SCHEME.match(url)
    if not url or "\0" in url:
        raise ArchiveError("the archive's URL is empty; expected a directory, s3://, gs:// or az://")
    if found is None:
        return DirectoryStore(os.path.expanduser(url))
    scheme = found[1].lower()
    if scheme in _OPTIONS:
        return BucketStore(url)
    if scheme != "file":
        hint = "; for an S3-compatible server use s3://BUCKET/PREFIX?endpoint=URL" if scheme.startswith("http") else ""
        raise ArchiveError(f"unsupported URL scheme {scheme!r}: expected a directory, s3://, gs:// or az://{hint}")
    path = re.sub(r"^//(localhost)?(?=/)", "", url[len("file:") :])
    if path.startswith("//"):
        raise ArchiveError(f"invalid URL {url!r}: a file URL needs an absolute path, as in file:///var/backups/etcd")
    return DirectoryStore(unquote(path))


class DirectoryStore(Store):
    """A directory. obstore's own is not used, because it does not fsync, and makes its files readable by all."""

    def __init__(self, path: str) -> None:
        self.url = os.path.abspath(path)

    @contextmanager
    def _accessing(self, action: str, name: str) -> Iterator[str]:
        path = os.path.join(self.url, name)
        try:
            yield path
        except OSError as error:
            raise StoreError(f"failed to {action} {path.rstrip('/')}: {reason_of(error)}") from None

    def put(self, name: str, file: IO[bytes]) -> None:
        with self._accessing("write", name) as path:
            folder = os.path.dirname(path)
            _make_folder(folder)
            descriptor, temporary = tempfile.mkstemp(prefix=_TEMPORARY, dir=folder)
            try:
                with open(descriptor, "wb") as target:
                    file.seek(0)
                    shutil.copyfileobj(file, target, CHUNK_BYTES)
                    target.flush()
                    os.fsync(descriptor)
                os.replace(temporary, path)
            except BaseException:
                with suppress(OSError):
                    os.unlink(temporary)
                raise
            sync_folder(folder)

    def read(self, name: str) -> Iterator[bytes]:
        with self._accessing("read", name) as path:
            try:
                with open(path, "rb") as file:
                    while chunk := file.read(CHUNK_BYTES):
                        yield chunk
            except FileNotFoundError:
                raise MissingError(name) from None

    def entries(self, folder: str) -> Iterator[Entry]:
        with self._accessing("list", folder) as path:
            for name in _names_in(path):
                with suppress(FileNotFoundError):
                    found = os.stat(f"{path}/{name}")
                    yield Entry(f"{folder}/{name}", found.st_size, found.st_mtime)

    def folders(self) -> list[str]:
        with self._accessing("list", "") as path:
            return [name for name in _names_in(path) if os.path.isdir(os.path.join(path, name))]

    def delete(self, names: Sequence[str]) -> None:
        for name in names:
            with self._accessing("delete", name) as path, suppress(FileNotFoundError):
                os.unlink(path)


def is_abandoned(entry: Entry) -> bool:
    """Return whether an entry is the temporary file of a write that was interrupted long ago."""
    return entry.name.rpartition("/")[2].startswith(_TEMPORARY) and entry.modified_s < time.time() - ABANDONED_S


def sync_folder(path: str) -> None:
    """Make the names in a directory durable. Raises OSError."""
    descriptor = os.open(path, os.O_RDONLY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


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
            sync_folder(parent)


class BucketStore(Store):
    """A prefix in a bucket. obstore takes the credentials from the provider's usual variables, or from the machine."""

    def __init__(self, url: str) -> None:
        location, config = _parse_bucket_url(url)
        self.url = url
        client: Any = {"connect_timeout": "5s", "read_timeout": "20s", "timeout": "24h"}  # a download can take hours
        client["allow_http"] = config.get("endpoint", "").startswith("http://") or None
        backoff = {"init_backoff": timedelta(seconds=0.1), "max_backoff": timedelta(seconds=1), "base": 2}
        retry: Any = {"max_retries": 4, "retry_timeout": timedelta(seconds=15), "backoff": backoff}
        with self._accessing("open", ""):
            from obstore.store import from_url

            client = {name: value for name, value in client.items() if value is not None}
            self._store = from_url(location, client_options=client, retry_config=retry, **config)

    @contextmanager
    def _accessing(self, action: str, name: str) -> Iterator[None]:
        try:
            yield
        except (KeyboardInterrupt, SystemExit, GeneratorExit):
            raise
        except BaseException as error:  # obstore also raises built-in exceptions, and a Rust panic is no Exception
            if isinstance(error, FileNotFoundError) and action == "read":
                raise MissingError(name) from None
            where = f"{name} in {self.url}" if name else self.url
            raise StoreError(f"failed to {action} {where}: {_cause_of(error)}") from None

    def put(self, name: str, file: IO[bytes]) -> None:
        size = file.seek(0, os.SEEK_END)
        file.seek(0)
        with self._accessing("write", name):
            if size <= PART_BYTES:
                self._store.put(name, file.read(), use_multipart=False)
            else:
                parts = iter(lambda: file.read(CHUNK_BYTES), b"")
                self._store.put(name, parts, chunk_size=max(PART_BYTES, size // PARTS_MAX + 1), max_concurrency=2)

    def read(self, name: str) -> Iterator[bytes]:
        with self._accessing("read", name):
            for chunk in self._store.get(name).stream(CHUNK_BYTES):
                yield bytes(chunk)

    def entries(self, folder: str) -> Iterator[Entry]:
        with self._accessing("list", folder):
            for page in self._store.list(folder, chunk_size=1000):
                for each in page:
                    yield Entry(each["path"], each["size"], each["last_modified"].timestamp())

    def folders(self) -> list[str]:
        with self._accessing("list", ""):
            return list(self._store.list_with_delimiter()["common_prefixes"])

    def delete(self, names: Sequence[str]) -> None:
        with self._accessing("delete from", ""):
            try:
                self._store.delete(list(names))
            except FileNotFoundError:  # only S3 ignores missing objects
                for name in names:
                    with suppress(FileNotFoundError):
                        self._store.delete(name)


def _parse_bucket_url(url: str) -> tuple[str, dict[str, Any]]:
    """Return the URL without its query, and obstore's settings. No error quotes the URL, which may hold a secret."""
    try:
        parts = urlsplit(url)
    except ValueError as error:
        raise ArchiveError(f"invalid archive URL: {error}") from None
    if "@" in parts.netloc or ":" in parts.netloc or not parts.netloc:
        raise ArchiveError(
            f"invalid archive URL: expected {parts.scheme}://BUCKET/PREFIX; "
            "pass credentials in environment variables, and a server's address as ?endpoint=URL"
        )
    known, config = _OPTIONS[parts.scheme], {}
    for name, value in parse_qsl(parts.query, keep_blank_values=True):
        if name not in known:
            raise ArchiveError(f"unknown option {name!r} in the archive URL; known: {', '.join(known) or 'none'}")
        config[known[name]] = value
    if parts.scheme == "s3" and "endpoint" not in config:
        config.update([("endpoint", os.environ[each]) for each in _ENDPOINT_VARIABLES if os.environ.get(each)][:1])
    if "endpoint" in config and not re.fullmatch(r"https?://[^\s@/]+(/\S*)?", config["endpoint"]):
        raise ArchiveError("invalid endpoint of the archive: expected http://HOST:PORT or https://HOST:PORT")
    return f"{parts.scheme}://{parts.netloc}/{parts.path.strip('/')}", config


def _cause_of(error: BaseException) -> str:
    """Shorten an error of obstore, whose text has the server's XML and a dump of Rust values."""
    text, _, details = str(error).partition("\n\nDebug source:")
    if found := re.search(r"<Code>(.*?)</Code>\s*<Message>(.*?)</Message>", text, re.DOTALL):
        return f"{found[1]}: {' '.join(found[2].split())}"
    causes = re.findall(r'(?:message|error): "([^"]{1,200})"|(InvalidCertificate\(\s*\w+)|(TimedOut)', details)
    text = re.sub(r" in [\d.]+\w?s(, after .*? - | - )", ": ", " ".join(text.split())[:500])
    return f"{text} ({' '.join(''.join(causes[-1]).split())})" if causes else text
