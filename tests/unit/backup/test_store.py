"""Tests of backup archive URLs, their settings and error messages, and archives in local directories.

The end-to-end tests of the stores are in tests/e2e/backup/test_stores.py.
"""

import errno
import io
import os
from pathlib import Path

import pytest

from quorate.ops.backup.bucket import RejectionReason, cause_of, is_missing_object, parse_bucket
from quorate.ops.backup.errors import ArchiveError, FullError, StoreError
from quorate.ops.backup.store import ABANDONED_S, Entry, is_abandoned, open_store

SECRET = "hunter2-hunter2"
HERE, THERE = "http://127.0.0.1:1", "https://127.0.0.1:2"


@pytest.fixture(autouse=True)
def _no_cloud_settings(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in [name for name in os.environ if name.startswith(("AWS_", "AZURE_", "GOOGLE_"))]:
        monkeypatch.delenv(name)


@pytest.mark.parametrize(
    ("url", "path"),
    [
        ("/var/a%20b/", "/var/a%20b"),
        (" /var/a\n", "/var/a"),
        ("file:///var/a%20b", "/var/a b"),
        ("file://localhost/var/a", "/var/a"),
        ("FILE:/var/a", "/var/a"),
        ("~/a", os.path.expanduser("~/a")),
    ],
)
def test_paths_and_file_urls_name_a_directory(url: str, path: str) -> None:
    assert open_store(url).url == path


@pytest.mark.parametrize(
    ("url", "message"),
    [
        (" ", "is empty"),
        ("file:///a%00", "NUL"),
        ('"s3://bucket/etcd"', "without quotes"),
        ('"/mnt/backups"', "without quotes"),
        (f"file://user:{SECRET}@host/a", "absolute path"),
        (f"https://user:{SECRET}@host/bucket", r"use s3://BUCKET/PREFIX\?endpoint=URL"),
        ("ftp://host/a", "unsupported URL scheme 'ftp'"),
    ],
)
def test_bad_url_is_not_taken_for_a_directory(url: str, message: str) -> None:
    with pytest.raises(ArchiveError, match=message) as raised:
        open_store(url)
    assert SECRET not in str(raised.value)


@pytest.mark.parametrize(
    ("url", "message"),
    [
        ("s3://", "expected s3://BUCKET/PREFIX"),
        ("s3:/bucket", "expected s3://BUCKET/PREFIX"),
        ("s3://host:9000/bucket", r"as \?endpoint=URL"),
        (f"s3://key:{SECRET}@bucket", "credentials in environment variables"),
        (f"s3://key:{SECRET}/more@bucket", "credentials in environment variables"),
        ("s3://bucket/a//b", "the prefix must not"),
        ("s3://bucket/a/../b", "the prefix must not"),
        (f"s3://bucket?secret_key={SECRET}", "unknown option 'secret_key'"),
        (f"s3://bucket?{SECRET}", "unknown option in"),
        (f"az://container?sig={SECRET}", "unknown option 'sig'"),
        ("s3://bucket?region=a&region=b", "given twice"),
        ("s3://bucket?virtual-hosted=yes", "expected true or false"),
        ("s3://bucket?sse=kms", "expected AES256, aws:kms"),
        ("s3://bucket?sse=AES256&sse-kms-key-id=a", "needs sse=aws:kms"),
        (f"gs://bucket?credentials-file={SECRET}", "expected an absolute path"),
        ("s3://bucket?credentials-file=", "expected an absolute path"),
        ("s3://bucket?credentials-file=/a?region=b", "join options with &"),
        ("s3://bucket?region=", "it is empty"),
        ("s3://bucket?endpoint=host:9000", "expected http://HOST:PORT"),
        ("s3://bucket?endpoint=http://host:99999", "expected http://HOST:PORT"),
        (f"s3://bucket?endpoint=http://user:{SECRET}@host", "without credentials"),
        (f"az://container?endpoint=https://host/?sig={SECRET}", "without credentials"),
    ],
)
def test_bad_bucket_url_is_explained_without_its_secret(url: str, message: str) -> None:
    with pytest.raises(ArchiveError, match=message) as raised:
        parse_bucket(url)
    assert SECRET not in str(raised.value)


@pytest.mark.parametrize(
    ("variables", "message"),
    [
        ({"AWS_ENDPOINT_URL": ""}, "AWS_ENDPOINT_URL: it is empty"),
        ({"AWS_ENDPOINT_URL": f"http://user:{SECRET}@host"}, "invalid endpoint in AWS_ENDPOINT_URL"),
        ({"AWS_ENDPOINT_URL": HERE, "AWS_ALLOW_HTTP": "false"}, "AWS_ALLOW_HTTP forbids"),
        ({"AWS_ACCESS_KEY_ID": ""}, "AWS_ACCESS_KEY_ID is empty"),
        ({"AWS_SESSION_TOKEN": f"{SECRET}\nmore"}, "AWS_SESSION_TOKEN contains a line break"),
        ({"AWS_CA_BUNDLE": "/no/such/file"}, "failed to read AWS_CA_BUNDLE"),
        ({"AWS_CA_BUNDLE": os.devnull}, "has no certificate"),
    ],
)
def test_error_names_the_invalid_environment_variable(
    monkeypatch: pytest.MonkeyPatch, variables: dict[str, str], message: str
) -> None:
    for name, value in variables.items():
        monkeypatch.setenv(name, value)
    with pytest.raises(ArchiveError, match=message) as raised:
        parse_bucket("s3://bucket")
    assert SECRET not in str(raised.value)


@pytest.mark.parametrize(
    ("scheme", "variable", "key"), [("gs", "GOOGLE_BASE_URL", "base_url"), ("az", "AZURE_STORAGE_ENDPOINT", "endpoint")]
)
def test_only_an_http_endpoint_allows_plaintext(
    monkeypatch: pytest.MonkeyPatch, scheme: str, variable: str, key: str
) -> None:
    assert not parse_bucket(f"{scheme}://bucket").client_options
    monkeypatch.setenv(variable, HERE)
    for query, endpoint in [("", HERE), (f"?endpoint={THERE}", THERE)]:
        bucket = parse_bucket(f"{scheme}://bucket{query}")
        assert (bucket.config, bucket.client_options) == ({key: endpoint}, {"allow_http": endpoint == HERE})


@pytest.mark.parametrize("host", ["localhost:1", "bucket.localhost:1/"])
def test_virtual_hosted_endpoint_starts_with_the_bucket(host: str) -> None:
    bucket = parse_bucket(f"s3://bucket?virtual-hosted=true&endpoint=https://{host}")
    assert bucket.config["aws_endpoint_url_s3"] == "https://bucket.localhost:1"


def test_error_hides_secrets(monkeypatch: pytest.MonkeyPatch) -> None:
    key_file = '{"private_key": "abcdefgh"}'
    monkeypatch.setenv("AZURE_CLIENT_SECRET", SECRET)
    monkeypatch.setenv("GOOGLE_APPLICATION_CREDENTIALS", key_file)
    error = OSError(f"{SECRET} \x1b[2J\n{key_file} ?sv=1&sig=a%2Bb&sp=r")
    assert cause_of(error) == "[AZURE_CLIENT_SECRET] ?[2J [GOOGLE_APPLICATION_CREDENTIALS] ?sv=1&sig=[hidden]&sp=r"


def test_failed_instance_role_lookup_explains_that_aws_profiles_are_not_read() -> None:
    text = f"Generic S3 error: Error performing PUT {HERE}/latest/api/token in 1.5s - HTTP error: error sending request"
    assert cause_of(OSError(text)).endswith("AWS_PROFILE and ~/.aws are not read")


@pytest.mark.parametrize(("code", "expected"), [("BlobNotFound", True), ("ContainerNotFound", False)])
def test_missing_azure_container_is_not_reported_as_a_missing_object(code: str, expected: bool) -> None:
    assert is_missing_object(FileNotFoundError(f"404 Not Found: <Error><Code>{code}</Code></Error>")) == expected


def test_directory_is_private(tmp_path: Path) -> None:
    open_store(str(tmp_path / "new")).put("a/b", io.BytesIO(b"value"))
    assert [(tmp_path / name).stat().st_mode & 0o777 for name in ("new", "new/a", "new/a/b")] == [0o700, 0o700, 0o600]


def test_failed_write_keeps_the_old_object(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def full(_: int) -> None:
        raise OSError(errno.ENOSPC, "No space left on device")

    store = open_store(str(tmp_path))
    store.put("a/b", io.BytesIO(b"old"))
    monkeypatch.setattr(os, "fsync", full)
    with pytest.raises(FullError, match=r"failed to write .*a/b: [Nn]o space left"):
        store.put("a/b", io.BytesIO(b"new"))
    assert {path.name: path.read_bytes() for path in (tmp_path / "a").iterdir()} == {"b": b"old"}


def test_only_old_temporary_files_are_abandoned(tmp_path: Path) -> None:
    now = tmp_path.stat().st_mtime
    assert is_abandoned(Entry("a/.quorate-tmp-x", 1, now - 2 * ABANDONED_S), now)
    assert not is_abandoned(Entry("a/.quorate-tmp-x", 1, now), now)
    assert not is_abandoned(Entry("a/notes", 1, now - 2 * ABANDONED_S), now)


MB = 1 << 20
as_root = pytest.mark.skipif(os.geteuid() != 0, reason="only root can change a file's owner")


def set_volume(monkeypatch: pytest.MonkeyPatch, total: int, free: int, inodes: int = 10**6) -> None:
    volume = os.statvfs_result((1, 1, total, free, free, 10**6, inodes, inodes, 0, 255))
    monkeypatch.setattr(os, "fstatvfs", lambda _: volume)


@pytest.mark.parametrize(
    ("total", "has_member", "reserve"),
    [(80 * MB, False, 4 * MB), (10**12, False, 512 * MB), (80 * MB, True, 40 * MB), (10**12, True, 514 * MB)],
)
def test_only_records_may_use_the_reserve(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, total: int, has_member: bool, reserve: int
) -> None:
    (tmp_path / "member/snap").mkdir(parents=True)
    (tmp_path / "member/snap/db").write_bytes(bytes(MB))
    store = open_store(str(tmp_path / "archive"), str(tmp_path) if has_member else "")
    set_volume(monkeypatch, total, reserve + 4)
    store.put("h/changes/a", io.BytesIO(b"fits"))
    with pytest.raises(FullError, match=r"h/changes/b: no space left .* must stay free"):
        store.put("h/changes/b", io.BytesIO(b"too large"))
    for name in ("h/heads/a.json", "h/retention.json"):
        store.put(name, io.BytesIO(b"too large"))


def test_last_inodes_are_reserved(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    set_volume(monkeypatch, 10**12, 10**12, inodes=9)
    with pytest.raises(FullError, match="only 9 inodes are free"):
        open_store(str(tmp_path)).put("h/a", io.BytesIO())


@pytest.mark.parametrize("total", [0, 2 * MB])
def test_tiny_or_unsized_volume_has_no_reserve(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, total: int) -> None:
    set_volume(monkeypatch, total, min(total, 5))
    open_store(str(tmp_path)).put("h/a", io.BytesIO(b"value"))


@as_root
def test_root_gives_new_files_to_the_owner_of_the_archive(tmp_path: Path) -> None:
    os.chown(tmp_path, 1234, 5678)
    open_store(str(tmp_path)).put("h/changes/a", io.BytesIO())
    assert [(path.stat().st_uid, path.stat().st_gid) for path in tmp_path.rglob("*")] == [(1234, 5678)] * 3


@as_root
def test_root_changes_nothing_through_the_links_of_another_user(tmp_path: Path) -> None:
    archive, outside = tmp_path / "archive", tmp_path / "outside"
    archive.mkdir()
    (archive / "folder").symlink_to(tmp_path)
    (archive / "file").symlink_to(outside)
    store = open_store(str(archive))
    store.put("folder/outside", io.BytesIO(b"old"))  # the archive is still root's own
    os.chown(archive, 1234, 5678)
    with pytest.raises(StoreError, match="is a symbolic link"):
        store.put("folder/outside", io.BytesIO(b"new"))
    with pytest.raises(StoreError, match="is a symbolic link"):
        store.delete(["folder/outside"])
    store.put("file", io.BytesIO(b"new"))
    assert (outside.read_bytes(), outside.stat().st_uid) == (b"old", 0)


@pytest.mark.parametrize(
    ("response", "expected"),
    [
        ("429 Too Many Requests", {RejectionReason.THROTTLED}),
        ("403 Forbidden, body <Code>ObjectLocked</Code>", {RejectionReason.LOCKED, RejectionReason.PERMANENT}),
        ("<Code>QuotaExceeded</Code>", {RejectionReason.FULL}),
        ("nothing after 429 ms", set()),
    ],
)
def test_refusal_is_recognized_if_obstore_changes_its_wording(response: str, expected: set[RejectionReason]) -> None:
    error = Exception(f"the request for /SlowDown/507 got {response}")
    assert {each for each in RejectionReason if each.matches(error)} == expected


@pytest.mark.parametrize("is_large", [False, True])
def test_requests_are_not_retried_for_longer_than_their_credentials_last(monkeypatch, is_large):
    monkeypatch.setattr("obstore.store.S3Store", lambda _, retry_config, **__: retry_config)
    assert open_store("s3://bucket/etcd")._client(is_large)["retry_timeout"].total_seconds() < 300
