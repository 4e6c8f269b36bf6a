"""Tests of the two kinds of backup store: local directories and S3 buckets.

The S3 tests run against a MinIO server, or against the S3 mock moto when they inject faults.
"""

import io
import json
import random
import shutil
import ssl
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any
from urllib.request import urlopen

import pytest
import trustme
from werkzeug.wrappers import Request, Response

from quorate.client import BlockingClient
from quorate.ops.backup import store as stores
from quorate.ops.backup.catalog import history_names, load_histories, read_tip
from quorate.ops.backup.errors import FullError, LockedError, MissingError, StoreError
from quorate.ops.backup.store import CHUNK_BYTES, PART_BYTES, Store, open_store
from tests.e2e.backup import s3
from tests.e2e.backup.harness import short_intervals, succeeds
from tests.e2e.backup.s3 import KEY_ID, S3, SECRET, FaultyS3, cut_off, limited, lose_response, refuse
from tests.support.internal_errors import check_output
from tests.support.oracle import QUORATE, Member, environment, run, running, upstream_binary
from tests.support.ports import free_port
from tests.support.waiting import until

pytestmark = pytest.mark.process

LARGE = random.Random(1).randbytes(2 * PART_BYTES + 1)

Opener = Callable[[str], Store]


@pytest.fixture(scope="module", autouse=True)
def _dummy_credentials() -> Iterator[None]:
    with pytest.MonkeyPatch.context() as monkeypatch:
        s3.use_dummy_credentials(monkeypatch)
        yield


@pytest.fixture(scope="module")
def minio(tmp_path_factory: pytest.TempPathFactory) -> Iterator[S3]:
    folder = tmp_path_factory.mktemp("minio")
    with s3.running_minio(folder) as server:
        yield server
    shutil.rmtree(folder)


@pytest.fixture
def moto() -> Iterator[FaultyS3]:
    with closing(FaultyS3()) as server:
        yield server


@pytest.fixture(params=["directory", pytest.param("s3", marks=pytest.mark.tier("ci"))])
def store_at(request: pytest.FixtureRequest, tmp_path: Path) -> Opener:
    """Return a function that opens a backup store at a given prefix in a new directory or S3 bucket."""
    if request.param == "directory":
        return lambda prefix: open_store(f"{tmp_path}/{prefix}")
    server = request.getfixturevalue("minio")
    bucket = server.new_bucket()
    return lambda prefix: open_store(server.url(bucket, prefix))


def put(store: Store, name: str, data: bytes = b"value") -> None:
    store.put(name, io.BytesIO(data))


def content(store: Store, name: str) -> bytes:
    return b"".join(store.read(name))


def names(store: Store, folder: str) -> list[str]:
    return sorted(entry.name for entry in store.entries(folder))


@contextmanager
def agent(member: Member, url: str, log_path: Path, *flags: str) -> Iterator[None]:
    """Run a backup agent, and check that it keeps running during the block and then exits cleanly."""
    with log_path.open("wb") as log:
        command = [*QUORATE, "backup", "run", url, f"--endpoints={member.endpoint}", *flags]
        process = subprocess.Popen(command, stdout=log, stderr=log, env=environment(short_intervals()))
    try:
        yield
        assert process.poll() is None, log_path.read_text()
        process.terminate()
        assert process.wait(60) == 0, log_path.read_text()
    finally:
        process.kill()
        check_output("the backup agent", log_path.read_text(), process.wait())
    assert SECRET not in log_path.read_text()


def wait_until_archived(url: str, revision: int) -> None:
    store = open_store(url)

    def archived() -> bool:
        tips = [read_tip(store, name) for name in history_names(store)]
        return any(tip.snapshot and tip.revision >= revision for tip in tips)

    until(archived, 60, f"revision {revision} was not archived")


def write(member: Member, *keys: str) -> int:
    """Put each key with itself as the value, and return the last revision."""
    with BlockingClient(member.endpoint) as client:
        return [client.put(key, key) for key in keys][-1].header.revision


def keys_in(data_dir: Path, kind: str) -> list[str]:
    with running(kind, str(data_dir)) as member, BlockingClient(member.endpoint) as client:
        return [each.value.decode() for each in client.range("", prefix=True).kvs]


# Behavior that directory stores and S3 stores share.


@pytest.mark.tier("ci")
@pytest.mark.parametrize("size", [0, 1, PART_BYTES, PART_BYTES + 1, len(LARGE)])
def test_put_replaces_an_object_with_the_whole_file(store_at: Opener, size: int) -> None:
    store, file = store_at("etcd"), io.BytesIO(LARGE[:size])
    put(store, "h/a")
    file.seek(0, io.SEEK_END)
    store.put("h/a", file)
    assert store.exists("h/a")
    assert content(store, "h/a") == LARGE[:size]
    assert [(entry.name, entry.size) for entry in store.entries("h")] == [("h/a", size)]


def test_unused_prefix_is_empty(store_at: Opener) -> None:
    store = store_at("etcd")
    assert (store.folders(), names(store, "h"), store.exists("h/a")) == ([], [], False)
    with pytest.raises(MissingError, match="object h/a is missing"):
        content(store, "h/a")
    store.delete([])
    store.delete(["h/a"])


@pytest.mark.parametrize("prefix", ["", "a/b/", "my backups", "100%", "a%20b", "a+b=c&d#é"])
def test_prefix_is_not_part_of_names(store_at: Opener, prefix: str) -> None:
    store = store_at(prefix)
    put(store, "h/changes/a")
    assert (store.folders(), names(store, "h/changes")) == (["h"], ["h/changes/a"])
    assert content(store_at(""), f"{prefix.strip('/')}/h/changes/a".lstrip("/")) == b"value"
    store.delete(["h/changes/a"])
    assert not store.exists("h/changes/a")


def test_stores_with_similar_prefixes_do_not_share_objects(store_at: Opener) -> None:
    first, second = store_at("etcd"), store_at("etcd2")
    for name in ("h/a", "h/nested/b", "h2/c", "top"):
        put(first, name)
    for name in ("h/a", "other/d"):
        put(second, name, b"second")
    assert (sorted(first.folders()), names(first, "h")) == (["h", "h2"], ["h/a"])
    first.delete(["h/missing", "h/a", "other/d"])
    assert (names(first, "h"), content(second, "h/a"), names(second, "other")) == ([], b"second", ["other/d"])


@pytest.mark.tier("ci")
def test_list_and_delete_handle_more_than_1000_objects(store_at: Opener) -> None:
    store, many = store_at("etcd"), [f"h/{number:04}" for number in range(1002)]
    with ThreadPoolExecutor(8) as pool:
        list(pool.map(lambda name: put(store, name), many))
    assert names(store, "h") == many
    store.delete(many[1:])
    assert names(store, "h") == many[:1]


# Tests against a MinIO server.

OPERATIONS: list[Callable[[Store], object]] = [
    lambda store: put(store, "h/a"),
    lambda store: put(store, "h/a", LARGE),
    lambda store: content(store, "h/a"),
    lambda store: store.exists("h/a"),
    lambda store: names(store, "h"),
    lambda store: store.folders(),
    lambda store: store.delete(["h/a", "h/b"]),
]


@pytest.mark.tier("ci")
def test_missing_bucket_is_not_reported_as_a_missing_object(minio: S3) -> None:
    for operation in OPERATIONS:
        with pytest.raises(StoreError, match=r"s3://absent/etcd.*NoSuchBucket.*create the bucket"):
            operation(open_store(minio.url("absent")))


@pytest.mark.tier("ci")
@pytest.mark.parametrize("variable", ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"])
def test_error_for_wrong_credentials_names_the_variable_but_not_its_value(
    minio: S3, monkeypatch: pytest.MonkeyPatch, variable: str
) -> None:
    url = minio.url(minio.new_bucket())
    monkeypatch.setenv(variable, "wrong-credential")
    for operation in OPERATIONS:
        with pytest.raises(StoreError, match=f"check {variable}$") as raised:
            operation(open_store(url))
        assert "wrong-credential" not in str(raised.value)


@pytest.mark.tier("ci")
def test_credentials_may_end_with_a_newline(minio: S3, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("AWS_ACCESS_KEY_ID", f"{KEY_ID}\n")
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", f"{SECRET}\n")
    assert open_store(minio.url(minio.new_bucket())).folders() == []


_TRANSFER = """
import sys, psutil, threading, time
from quorate.ops.backup.store import open_store
store, memory = open_store(sys.argv[1]), psutil.Process().memory_info
peak = before = memory().rss
def watch():
    global peak
    while True:
        peak = max(peak, memory().rss)
        time.sleep(0.01)
threading.Thread(target=watch, daemon=True).start()
with open(sys.argv[2], "rb") as file:
    store.put("h/a", file)
print(sum(map(len, store.read("h/a"))), peak - before)
"""


@pytest.mark.tier("release")
def test_large_object_is_not_held_in_memory(minio: S3, tmp_path: Path) -> None:
    with (tmp_path / "sparse").open("wb") as file:
        file.truncate(200 << 20)
    done = run(sys.executable, "-c", _TRANSFER, minio.url(minio.new_bucket()), file.name)
    assert done.returncode == 0, done.stderr
    size, growth = map(int, done.stdout.split())
    assert size == 200 << 20
    assert growth < 60 << 20


@pytest.mark.tier("release")
def test_two_agents_back_up_encrypted_and_the_archive_restores(minio: S3, tmp_path: Path) -> None:
    bucket, key = minio.new_bucket(), tmp_path / "key"
    url = minio.url(bucket, "my backups/etcd")
    succeeds("backup", "keygen", str(key))
    public = next(word for word in key.read_text().split() if word.startswith("age1"))
    flags = (f"--recipient={public}", "--snapshot-interval=1s")
    written: list[str] = []

    def all_have_two_snapshots(agents: int) -> bool:
        written.append(f"confidential-{len(written):04}")
        wait_until_archived(url, write(member, written[-1]))
        (history,) = load_histories(open_store(url))
        writers = [each.writer for each in history.snapshots]
        return [writers.count(each) >= 2 for each in set(writers)] == [True] * agents

    with running("quorate") as member:
        with agent(member, url, tmp_path / "1", *flags):
            until(lambda: all_have_two_snapshots(1), 60)
        with agent(member, url, tmp_path / "2", *flags):  # beside the first, it would stand by
            until(lambda: all_have_two_snapshots(2), 60)
    (listed,) = json.loads(succeeds("backup", "list", url, "-w", "json"))["histories"]
    assert (listed["recipients"], listed["gaps"], listed["problems"]) == ([public], [], [])
    assert [window["last_revision"] for window in listed["windows"]] == [len(written) + 1]
    before = minio.keys(bucket)
    assert all(name.endswith((".zst.age", ".json")) for name in before)
    assert not any(
        b"confidential" in minio.client.get_object(Bucket=bucket, Key=name)["Body"].read() for name in before
    )
    succeeds("backup", "verify", url, f"--identity={key}")
    (history,) = load_histories(open_store(url))
    names = [each.name for each in history.snapshots]
    needed = names[names.index(history.head.snapshot) :]  # the other agent may have taken a later one
    succeeds("backup", "prune", url, "--keep=all:0s,hourly:off,daily:off,monthly:off")
    kept = {name.removeprefix("my backups/etcd/") for name in minio.keys(bucket) if "/snapshots/" in name}
    assert kept == set(needed)
    assert len(needed) < len(names)
    succeeds("backup", "verify", url, f"--identity={key}")
    succeeds("restore", url, f"--identity={key}", f"--data-dir={tmp_path}/restored")
    assert keys_in(tmp_path / "restored", "quorate") == written


@pytest.mark.tier("ci")
def test_full_backup_restores_with_age_zstd_and_upstream_etcdutl(tmp_path: Path) -> None:
    if not all(map(shutil.which, ("age", "age-keygen", "zstd"))):
        pytest.skip("age or zstd is not installed")
    key, url = f"{tmp_path}/key", f"{tmp_path}/archive"
    run("age-keygen", "-o", key).check_returncode()
    with running("quorate") as member:
        revision = write(member, "a", "b")
        with agent(member, url, tmp_path / "log", f"--recipient={run('age-keygen', '-y', key).stdout}"):
            wait_until_archived(url, revision)
    (stored,) = Path(url).glob("*/snapshots/*.db.zst.age")
    run("sh", "-c", 'age -d -i "$0" "$1" | zstd -d > "$2"', key, str(stored), f"{tmp_path}/db").check_returncode()
    done = run(upstream_binary("etcdutl"), "snapshot", "restore", f"{tmp_path}/db", f"--data-dir={tmp_path}/restored")
    assert done.returncode == 0, done.stderr
    assert keys_in(tmp_path / "restored", "upstream") == ["a", "b"]


# S3 settings from the environment and from the URL.


@pytest.mark.tier("ci")
@pytest.mark.parametrize("variable", ["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT"])
def test_aws_environment_variables_apply_unless_the_url_overrides_them(
    moto: FaultyS3, monkeypatch: pytest.MonkeyPatch, variable: str
) -> None:
    bucket = moto.new_bucket()
    monkeypatch.setenv(variable, moto.endpoint)
    monkeypatch.setenv("AWS_REGION", "eu-west-1")
    monkeypatch.setenv("AWS_ALLOW_HTTP", "true")
    put(open_store(f"s3://{bucket}/etcd"), "h/a")
    assert "/eu-west-1/s3/" in moto.requests[-1].headers["Authorization"]
    monkeypatch.setenv(variable, f"http://127.0.0.1:{free_port()}")
    monkeypatch.setenv("AWS_ALLOW_HTTP", "false")
    assert content(open_store(f"{moto.url(bucket)}&region=eu-north-1"), "h/a") == b"value"
    assert "/eu-north-1/s3/" in moto.requests[-1].headers["Authorization"]


@pytest.mark.tier("ci")
@pytest.mark.parametrize("variable", ["AWS_CA_BUNDLE", "SSL_CERT_FILE"])
def test_private_ca_is_trusted_only_if_it_is_given(monkeypatch: pytest.MonkeyPatch, variable: str) -> None:
    ca, context = trustme.CA(), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    ca.issue_cert("127.0.0.1").configure_cert(context)
    monkeypatch.setattr(stores, "RETRIES", 0)
    with closing(FaultyS3(context)) as server, ca.cert_pem.tempfile() as path:
        with pytest.raises(StoreError, match=f"signed by an unknown CA; .*{variable}"):
            open_store(server.url("absent")).folders()
        assert not server.requests
        monkeypatch.setenv(variable, path)
        with pytest.raises(StoreError, match="NoSuchBucket"):
            open_store(server.url("absent")).folders()


# Tests that inject faults into the S3 mock, moto. The mock runs in a thread of the test process, so it can respond only
# if the S3 client library, obstore, releases the GIL while it waits.


@pytest.mark.tier("ci")
@pytest.mark.parametrize("fault", [refuse(500, "InternalError"), refuse(503, "SlowDown")], ids=["500", "503"])
def test_server_errors_are_retried(moto: FaultyS3, fault: s3.Fault) -> None:
    store = open_store(moto.url(moto.new_bucket()))
    for operation in OPERATIONS:
        moto.fault = limited(fault, 1)
        operation(store)
    assert not store.exists("h/a")


@pytest.mark.tier("ci")
@pytest.mark.parametrize("data", [b"value", LARGE], ids=["small", "multipart"])
def test_put_is_retried_if_its_response_is_lost(moto: FaultyS3, data: bytes) -> None:
    store = open_store(moto.url(moto.new_bucket()))
    moto.fault = limited(lose_response, 1, lambda request: request.method == "PUT")
    put(store, "h/a", data)
    assert content(store, "h/a") == data


@pytest.mark.tier("ci")
def test_failed_multipart_upload_is_aborted(moto: FaultyS3) -> None:
    bucket = moto.new_bucket()
    moto.fault = limited(refuse(403, "AccessDenied"), 1, lambda request: request.args.get("partNumber") == "2")
    with pytest.raises(StoreError, match=r"failed to write h/a in .*: AccessDenied"):
        put(open_store(moto.url(bucket)), "h/a", LARGE)
    assert (moto.keys(bucket), moto.client.list_multipart_uploads(Bucket=bucket).get("Uploads", [])) == ([], [])


def test_refused_deletion_of_one_object_is_reported(moto: FaultyS3) -> None:
    error = "<Error><Key>etcd/h/a</Key><Code>AccessDenied</Code><Message>Access Denied</Message></Error>"
    moto.fault = lambda *_: Response(f"<DeleteResult>{error}</DeleteResult>")
    with pytest.raises(StoreError, match=r"h/a.*Access Denied"):
        open_store(moto.url("bucket")).delete(["h/a", "h/b"])


@pytest.mark.tier("ci")
def test_interrupted_download_resumes_while_it_makes_progress(moto: FaultyS3, monkeypatch: pytest.MonkeyPatch) -> None:
    # Disable the retries of the S3 library (obstore), so that Quorate's own code must resume the download. This
    # simulates a long download, late in which obstore no longer retries.
    monkeypatch.setattr(stores, "RETRIES", 0)
    store = open_store(moto.url(moto.new_bucket()))
    put(store, "h/a", LARGE)
    moto.fault = cut_off(3 * CHUNK_BYTES)
    assert content(store, "h/a") == LARGE
    moto.fault = cut_off(100)
    with pytest.raises(StoreError, match=r"failed to read h/a in .*: the response was cut off"):
        content(store, "h/a")


@pytest.mark.tier("ci")
def test_resumed_download_does_not_mix_two_versions_of_an_object(
    moto: FaultyS3, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(stores, "RETRIES", 0)
    store = open_store(moto.url(moto.new_bucket()))
    put(store, "h/a", LARGE)
    moto.fault = limited(cut_off(3 * CHUNK_BYTES), 1)
    chunks = store.read("h/a")
    next(chunks)
    put(store, "h/a", LARGE[::-1])
    with pytest.raises(StoreError, match="PreconditionFailed"):
        list(chunks)


@pytest.mark.tier("ci")
def test_hanging_store_times_out(moto: FaultyS3, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(stores, "RETRIES", 0)
    monkeypatch.setattr(stores, "RESPONSE_TIMEOUT_S", 0.2)
    store, released = open_store(moto.url("bucket")), threading.Event()
    moto.fault = lambda *_: Response(status=500 if released.wait(60) else 400)
    try:
        with pytest.raises(StoreError, match=r"failed to write h/a in .*: timed out"):
            put(store, "h/a")
    finally:
        released.set()


@pytest.mark.tier("ci")
def test_response_timeout_does_not_limit_a_large_upload(moto: FaultyS3, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(stores, "RETRIES", 0)
    monkeypatch.setattr(stores, "RESPONSE_TIMEOUT_S", 0.001)
    bucket = moto.new_bucket()
    put(open_store(moto.url(bucket)), "h/a", LARGE)
    assert moto.keys(bucket) == ["etcd/h/a"]


@pytest.mark.tier("ci")
@pytest.mark.parametrize(
    ("fault", "message"),
    [
        (None, "Connection refused"),
        (refuse(403, "AccessDenied", f"<Token-0>{SECRET}</Token-0>"), "AccessDenied: Injected"),
        (
            lambda *_: Response(f"no such user:\n{SECRET}", 401),
            "401 Unauthorized: no such user: [AWS_SECRET_ACCESS_KEY]",
        ),
        (lambda _, forward: forward(), "NoSuchBucket: The specified bucket does not exist; create the bucket first"),
    ],
    ids=["unreachable", "denied", "proxy", "no bucket"],
)
def test_agent_does_not_start_with_an_unusable_store(moto: FaultyS3, fault: s3.Fault | None, message: str) -> None:
    moto.fault = fault
    url = (moto if fault else S3(f"http://127.0.0.1:{free_port()}")).url("absent")
    done = run(*QUORATE, "backup", "run", url, f"--endpoints=127.0.0.1:{free_port()}")
    (line,) = done.stderr.splitlines()
    assert done.returncode == 1
    assert line.startswith(f"Error: failed to list {url}: ")
    assert line.endswith(message)


@pytest.mark.tier("release")
def test_agent_leaves_no_gap_after_outages_of_the_store(moto: FaultyS3, tmp_path: Path) -> None:
    url, log, metrics = moto.url(moto.new_bucket()), tmp_path / "log", f"127.0.0.1:{free_port()}"
    hanging, released = threading.Event(), threading.Event()

    def hang(request: Request, forward: Any) -> Response:
        hanging.set()
        released.wait(60)
        return lose_response(request, forward)

    with running("quorate") as member, agent(member, url, log, "--recipient=none", f"--listen-metrics={metrics}"):
        wait_until_archived(url, write(member, "a"))
        for count, fault in enumerate([refuse(503, "SlowDown"), lose_response], 1):
            moto.fault = fault
            revision = write(member, f"b{count}")
            until(lambda count=count: log.read_text().count("failed to upload") == count, 60, log.read_text)
            moto.fault = None
            wait_until_archived(url, revision)
            until(lambda count=count: log.read_text().count("able to upload again") == count, 60, log.read_text)
        moto.fault = limited(hang, 1, lambda request: request.method == "PUT")
        assert hanging.wait(60)
        revision = write(member, "c")
        # The agent must still serve metrics while its upload hangs, which shows that its event loop is not blocked.
        with urlopen(f"http://{metrics}/metrics", timeout=60) as response:
            assert response.status == 200
        released.set()
        wait_until_archived(url, revision)
    assert "SlowDown" in log.read_text()
    (listed,) = json.loads(succeeds("backup", "list", url, "-w", "json"))["histories"]
    assert ([window["last_revision"] for window in listed["windows"]], listed["gaps"]) == ([revision], [])
    assert json.loads(succeeds("restore", url, f"--output={tmp_path}/db", "-w", "json"))["keys"] == 4
    succeeds("backup", "verify", url)
    # Both faults truncate the body to 10 bytes. The second also sets Content-Length to 10, which hides the truncation.
    for fault in (cut_off(10), lambda _, forward: Response(forward().get_data()[:10])):
        moto.fault = limited(fault, 1000, lambda request: "/snapshots/" in request.path)
        done = run(*QUORATE, "backup", "verify", url)
        assert (done.returncode, "cut off" in done.stderr, "corrupt" in done.stdout + done.stderr) == (1, True, False)


# Buckets with rules, and stores that stall or throttle.


@pytest.mark.tier("ci")
def test_minio_with_object_lock_keeps_the_versions_of_deleted_objects(minio: S3) -> None:
    bucket = minio.new_bucket(ObjectLockEnabledForBucket=True)
    lock = {"ObjectLockEnabled": "Enabled", "Rule": {"DefaultRetention": {"Mode": "COMPLIANCE", "Days": 1}}}
    minio.client.put_object_lock_configuration(Bucket=bucket, ObjectLockConfiguration=lock)
    store = open_store(minio.url(bucket))
    for name, data in [("h/a", b"value"), ("h/a", b"value"), ("h/b", LARGE)]:
        put(store, name, data)
        assert content(store, name) == data
    store.delete(["h/a", "h/b"])
    assert (names(store, "h"), len(minio.client.list_object_versions(Bucket=bucket)["Versions"])) == ([], 3)


@pytest.mark.tier("ci")
@pytest.mark.parametrize("data", [b"value", LARGE], ids=["small", "multipart"])
@pytest.mark.parametrize("is_required", [True, False])
def test_checksum_header_is_sent_only_if_it_is_required(moto: FaultyS3, data: bytes, is_required: bool) -> None:
    def is_wrong(request: Request) -> bool:
        return request.method == "PUT" and ("x-amz-checksum-sha256" in request.headers) != is_required

    store = open_store(moto.url(moto.new_bucket()))
    message = "Content-MD5 OR x-amz-checksum- HTTP header is required"
    moto.fault = limited(refuse(400, "InvalidRequest", message=message), 100, is_wrong)
    put(store, "h/a", data)
    put(store, "h/b")
    assert sum(request.path.endswith("h/b") for request in moto.requests) == 1
    assert content(store, "h/a") == data


@pytest.mark.tier("ci")
@pytest.mark.parametrize("status", [400, 405, 501])
def test_store_without_batch_delete_gets_single_deletes(moto: FaultyS3, status: int) -> None:
    store = open_store(moto.url(moto.new_bucket()))
    moto.fault = limited(refuse(status, "NotImplemented"), 100, lambda request: request.method == "POST")
    for _ in range(2):
        put(store, "h/a")
        moto.requests.clear()
        store.delete(["h/a", "h/absent"])
        assert not store.exists("h/a")
    assert [request.method for request in moto.requests] == ["DELETE", "DELETE", "GET"]


@pytest.mark.parametrize(
    ("status", "code", "message", "expected"),
    [
        (403, "AccessDenied", "Access Denied because object protected by object lock.", LockedError),
        (403, "RetentionPolicyNotMet", "", LockedError),
        (409, "409", "This operation is not permitted as the blob is immutable due to a policy.", LockedError),
        (409, "ObjectLockedByBucketPolicy", "", LockedError),
        (400, "InvalidRequest", "Object is WORM protected and cannot be overwritten", LockedError),
        (403, "AccessDenied", "not authorized for arn:aws:s3:::immutable-object-lock/retention.json", StoreError),
    ],
)
def test_lock_is_distinguished_from_a_missing_permission(
    moto: FaultyS3, status: int, code: str, message: str, expected: type
) -> None:
    error = f"<Error><Key>etcd/h/a</Key><Code>{code}</Code><Message>{message}</Message></Error>"
    for fault in (refuse(status, code, message=message), lambda *_: Response(f"<DeleteResult>{error}</DeleteResult>")):
        moto.fault = fault
        with pytest.raises(StoreError) as raised:
            open_store(moto.url("objectlocked")).delete(["h/a"])
        assert raised.type is expected


def test_immutable_bucket_accepts_a_repeated_put_of_the_same_content(moto: FaultyS3) -> None:
    store = open_store(moto.url(moto.new_bucket()))
    put(store, "h/a")
    moto.fault = limited(refuse(403, "RetentionPolicyNotMet"), 100, lambda request: request.method == "PUT")
    put(store, "h/a")
    for other in (b"other", b"val", b"values"):
        with pytest.raises(LockedError):
            put(store, "h/a", other)


@pytest.mark.parametrize("fault", [refuse(507, "XMinioStorageFull"), refuse(403, "QuotaExceeded")])
def test_full_bucket_is_reported(moto: FaultyS3, monkeypatch: pytest.MonkeyPatch, fault: s3.Fault) -> None:
    monkeypatch.setattr(stores, "RETRIES", 0)
    moto.fault = fault
    with pytest.raises(FullError):
        put(open_store(moto.url("bucket")), "h/a")


def test_errors_name_the_options_for_encryption_and_virtual_hosts(moto: FaultyS3) -> None:
    for code, hint in [("AccessDenied", "option sse"), ("PathStyleDomainForbidden", "virtual-hosted=true")]:
        moto.fault = refuse(403, code)
        with pytest.raises(StoreError, match=hint):
            put(open_store(moto.url("bucket")), "h/a")
    moto.fault = lambda *_: Response(headers={"ETag": "1"})
    put(open_store(f"{moto.url('bucket')}&virtual-hosted=true&sse-kms-key-id=alias/etcd"), "h/a")
    request, header = moto.requests[-1], "x-amz-server-side-encryption"
    assert request.path == "/etcd/h/a"
    assert (request.headers[header], request.headers[f"{header}-aws-kms-key-id"]) == ("aws:kms", "alias/etcd")


@pytest.mark.tier("ci")
@pytest.mark.parametrize(
    "fault", [s3.stall(5, False), s3.stall(5, True), refuse(429, "TooManyRequests")], ids=["headers", "body", "429"]
)
def test_stalled_or_throttled_request_is_retried(
    moto: FaultyS3, monkeypatch: pytest.MonkeyPatch, fault: s3.Fault
) -> None:
    monkeypatch.setattr(stores, "RETRIES", 0)
    monkeypatch.setattr(stores, "RESPONSE_TIMEOUT_S", 1)
    monkeypatch.setattr(stores, "THROTTLE_PAUSES_S", (0.01,))
    store, results = open_store(moto.url(moto.new_bucket())), []
    for operation in [lambda store: put(store, "h/a"), *OPERATIONS[-5:]]:
        moto.fault = limited(fault, 1)
        results.append(operation(store))
    assert results == [None, b"value", True, ["h/a"], ["h"], None]


@pytest.mark.tier("ci")
def test_stalled_part_does_not_restart_the_upload(moto: FaultyS3, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(stores, "RETRY_FOR_S", 0)
    monkeypatch.setattr(stores, "UPLOAD_TIMEOUT_S", 3)
    store = open_store(moto.url(moto.new_bucket()))
    moto.fault = limited(s3.stall(10, False), 1, lambda request: request.args.get("partNumber") == "2")
    put(store, "h/a", LARGE)
    assert sum("uploads" in request.args for request in moto.requests) == 1
    assert content(store, "h/a") == LARGE


def listing(letters: str, more: str = "") -> Response:
    row = "<Contents><Key>etcd/h/{}</Key><Size>1</Size><LastModified>2026-01-01T00:00:00Z</LastModified></Contents>"
    return Response(f"<ListBucketResult>{''.join(map(row.format, letters))}{more}</ListBucketResult>")


def test_listing_starts_after_the_offset(store_at: Opener) -> None:
    store = store_at("a b/etcd")
    for name in ("h/c", "h/a", "h/b", "h/d", "i/a"):
        put(store, name)
    assert [entry.name for entry in store.entries("h", "b")] == ["h/c", "h/d"]


@pytest.mark.tier("ci")
def test_failed_listing_resumes_without_duplicates(moto: FaultyS3, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(stores, "RETRIES", 0)
    responses = [listing("abc", "<NextContinuationToken>c</NextContinuationToken>"), Response("", 429), listing("abcd")]
    moto.fault = lambda *_: responses.pop(0)
    store = open_store(moto.url("bucket"))
    store.page_size = 2
    assert names(store, "h") == ["h/a", "h/b", "h/c", "h/d"]
    assert moto.requests[-1].args["start-after"] == "etcd/h/b"


def test_store_that_lists_out_of_order_is_refused(moto: FaultyS3) -> None:
    moto.fault = lambda *_: listing("acb")
    with pytest.raises(StoreError, match="does not list objects in name order"):
        next(open_store(moto.url("bucket")).entries("h"))
