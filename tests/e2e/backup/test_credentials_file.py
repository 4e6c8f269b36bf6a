"""Tests of the option credentials-file in a bucket's URL."""

import base64
import io
import json
import os
import re
import sys
from contextlib import closing

import pytest
import trustme
from werkzeug import Response

from quorate.ops.backup.credentials import FILE_BYTES_MAX, read_variables
from quorate.ops.backup.errors import StoreError
from quorate.ops.backup.store import open_store
from tests.e2e.backup import s3
from tests.e2e.backup.harness import short_intervals, succeeds
from tests.e2e.backup.members import put, wait_archived
from tests.e2e.backup.s3 import KEY_ID, SECRET
from tests.support.oracle import Member, quorate_path, run

VALID = f"AWS_ACCESS_KEY_ID={KEY_ID}\nAWS_SECRET_ACCESS_KEY={SECRET}\n"
AZURE = "AZURE_STORAGE_ACCOUNT=a\nAZURE_STORAGE_ACCOUNT_KEY=YQ==\n"
KEYS = [base64.b64encode(each * 32).decode() for each in (b"a", b"b")]
SSE, SSE_HEADER = f"{VALID}AWS_SERVER_SIDE_ENCRYPTION=", "x-amz-server-side-encryption"


@pytest.fixture
def file(tmp_path):
    return tmp_path / "backup.env"


@pytest.fixture
def server(monkeypatch):
    """A server that refuses all requests. A client that looked for the machine's role would also come here."""
    s3.use_dummy_credentials(monkeypatch)
    with closing(s3.FaultyS3()) as made:
        made.fault = s3.refuse(403, "Refused")
        for name in ("AWS_METADATA_ENDPOINT", "AZURE_MSI_ENDPOINT", "AZURE_AUTHORITY_HOST"):
            monkeypatch.setenv(name, made.endpoint)
        for name in ("GCE_METADATA_HOST", "GCE_METADATA_IP"):
            monkeypatch.setenv(name, made.endpoint.removeprefix("http://"))
        yield made


def store_of(scheme, server, file):
    return open_store(f"{scheme}://bucket/etcd?endpoint={server.endpoint}&credentials-file={file}")


def request_of(store, server):
    with pytest.raises(StoreError, match="Refused"):
        store.folders()
    return server.requests[-1]


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
@pytest.mark.parametrize(
    "form",
    ["A={}", 'A="{}"\r\n', "export A='{}' # it's new\r", "# a\n\n; b\n\tA = {} \n", "A=old\nA={} # a\nB=\nC= # none"],
)
def test_usual_ways_to_save_the_file_give_the_same_value(file, form, encoding):
    value = r"a+/=&$b#\c=="
    file.write_bytes(form.format(value).encode(encoding))
    assert read_variables(str(file)) == {"A": value}


@pytest.mark.tier("ci")
@pytest.mark.parametrize(
    ("scheme", "content", "problem"),
    [
        ("s3", None, "no such file"),
        ("s3", "", "must set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"),
        ("s3", f"{VALID}AWS_ACCESS_KEY_ID=", "must set AWS_ACCESS_KEY_ID"),
        ("s3", f"{VALID}{SECRET}", "line 3: expected NAME=value"),
        ("s3", f'A="{SECRET}', "line 1: expected NAME=value"),
        ("s3", f"A={SECRET}\0", "line 1: the value has an invisible character"),
        ("s3", f"{VALID}AWS_REGION=a b", "invalid region in AWS_REGION"),
        ("s3", f"{VALID}SSL_CERT_FILE={os.devnull}", "SSL_CERT_FILE .* has no certificate"),
        pytest.param("s3", "#" * (FILE_BYTES_MAX + 1), "at most", id="large"),
        ("gs", VALID, "must set GOOGLE_APPLICATION_CREDENTIALS"),
        ("gs", "GOOGLE_APPLICATION_CREDENTIALS=/nonexistent", "/nonexistent"),
        ("az", "AZURE_CLIENT_ID=a", "must set AZURE_STORAGE_ACCOUNT_KEY, or"),
    ],
)
def test_bad_file_fails_like_an_unreachable_store_without_any_request(server, file, scheme, content, problem):
    if content is not None:
        file.write_text(content)
    store = store_of(scheme, server, file)
    for operation in (store.folders, lambda: list(store.read("h/a")), lambda: store.put("h/a", io.BytesIO())):
        with pytest.raises(StoreError, match=f"(?i){re.escape(str(file))}.*{problem}") as raised:
            operation()
        assert SECRET not in str(raised.value)
    assert server.requests == []


def test_s3_uses_only_the_current_credentials_of_the_file(server, file, monkeypatch):
    monkeypatch.setenv("AWS_SESSION_TOKEN", "of-the-environment")
    monkeypatch.setenv("AWS_REGION", "north")
    before, store = dict(os.environ), store_of("s3", server, file)
    for key, token, region in [("first", "token", "south"), ("second", "", "")]:
        file.write_text(f"{VALID}AWS_ACCESS_KEY_ID={key}\nAWS_SESSION_TOKEN={token}\nAWS_DEFAULT_REGION={region}")
        headers = request_of(store, server).headers
        assert re.search(rf"Credential={key}/\d+/{region or 'north'}/", headers["Authorization"])
        assert headers.get("X-Amz-Security-Token") == (token or None)
    assert os.environ == before


def test_azure_uses_only_the_credentials_of_the_file(server, file, monkeypatch):
    for name in ("STORAGE_ACCOUNT", "STORAGE_ACCOUNT_KEY", "STORAGE_TOKEN", "CLIENT_ID", "CLIENT_SECRET", "TENANT_ID"):
        monkeypatch.setenv(f"AZURE_{name}", "name")
    store = store_of("az", server, file)
    file.write_text("AZURE_STORAGE_SAS_TOKEN=sv=1&sig=abc")
    request = request_of(store, server)
    assert (request.args["sig"], request.authorization) == ("abc", None)
    file.write_text("AZURE_STORAGE_ACCOUNT_KEY=YQ==\nAZURE_STORAGE_ACCOUNT=other")
    assert request_of(store, server).headers["Authorization"].startswith("SharedKey other:")
    file.write_text(
        f"AZURE_CLIENT_ID=a\nAZURE_CLIENT_SECRET=b\nAZURE_TENANT_ID=c\nAZURE_AUTHORITY_HOST={server.endpoint}"
    )
    request = request_of(store, server)
    assert (request.form["client_id"], request.form["client_secret"], request.path[:3]) == ("a", "b", "/c/")


@pytest.mark.parametrize(
    ("scheme", "content", "name", "values", "header"),
    [
        ("s3", VALID, "AWS_SERVER_SIDE_ENCRYPTION", ["AES256", "aws:kms"], SSE_HEADER),
        ("s3", f"{SSE}aws:kms", "AWS_SSE_KMS_KEY_ID", ["a", "b"], f"{SSE_HEADER}-aws-kms-key-id"),
        ("s3", f"{SSE}aws:kms", "AWS_SSE_BUCKET_KEY_ENABLED", ["false", "true"], f"{SSE_HEADER}-bucket-key-enabled"),
        ("s3", f"{SSE}sse-c", "AWS_SSE_CUSTOMER_KEY_BASE64", KEYS, f"{SSE_HEADER}-customer-key"),
        ("az", AZURE, "AZURE_STORAGE_ENCRYPTION_KEY", KEYS, "x-ms-encryption-key"),
    ],
    ids=["sse", "kms", "bucket-key", "sse-c", "azure"],
)
def test_encryption_setting_comes_from_the_file_or_else_the_environment(
    server, file, monkeypatch, scheme, content, name, values, header
):
    monkeypatch.setenv(name, values[0])
    for line, expected in zip(("", f"{name}={values[1]}"), values, strict=True):
        file.write_text(f"{content}\n{line}")
        with pytest.raises(StoreError, match="Refused"):
            store_of(scheme, server, file).put("h/a", io.BytesIO(b"a"))
        uploads = [each for each in server.requests if each.method == "PUT"]
        assert uploads[-1].headers.get(header) == expected


@pytest.mark.parametrize("line", ["", f"AZURE_STORAGE_ENCRYPTION_KEY={KEYS[1]}"], ids=["environment", "file"])
def test_azure_object_that_was_written_without_the_key_stays_readable(server, file, monkeypatch, line):
    def answer(request, forward):
        if "x-ms-encryption-key" in request.headers:
            return s3.refuse(409, "BlobDoesNotUseCustomerSpecifiedEncryption")(request, forward)
        return Response(b"old", headers={"ETag": '"1"', "Last-Modified": "Mon, 21 Dec 2026 14:05:30 GMT"})

    monkeypatch.setenv("AZURE_STORAGE_ENCRYPTION_KEY", KEYS[0])
    file.write_text(AZURE + line)
    server.fault = answer
    assert b"".join(store_of("az", server, file).read("h/a")) == b"old"
    assert ["x-ms-encryption-key" in each.headers for each in server.requests] == [True, False]


def test_google_uses_only_the_key_that_the_file_names(server, file, monkeypatch):
    for name in ("GOOGLE_APPLICATION_CREDENTIALS", "GOOGLE_SERVICE_ACCOUNT", "SERVICE_ACCOUNT"):
        monkeypatch.setenv(name, "/nonexistent")
    pem = trustme.CA(key_type=trustme.KeyType.RSA).private_key_pem.bytes().decode()
    key = {"type": "service_account", "private_key": pem, "private_key_id": "a", "client_email": "a@example.invalid"}
    file.with_name("key.json").write_text(json.dumps(key))
    file.write_text(f"GOOGLE_APPLICATION_CREDENTIALS={file.parent}/key.json")
    assert request_of(store_of("gs", server, file), server).headers["Authorization"].startswith("Bearer ey")


def test_error_hides_the_secrets_of_the_file(server, file):
    file.write_text(f"{VALID}AWS_SESSION_TOKEN=hunter2-hunter2")
    server.fault = s3.refuse(403, "Refused", message="bad hunter2-hunter2")
    with pytest.raises(StoreError, match=r"bad \[AWS_SESSION_TOKEN\]$"):
        store_of("s3", server, file).folders()


@pytest.mark.process
@pytest.mark.tier("release")
@pytest.mark.usefixtures("server")
def test_new_member_starts_without_the_file_and_backs_up_once_it_is_right(file, tmp_path):
    with s3.running_minio(tmp_path) as minio, closing(Member("quorate")) as member:
        url = f"{minio.url(minio.new_bucket())}&credentials-file={file}"
        member.flags, member.env = [f"--backup-url={url}", "--backup-recipient=none"], short_intervals(quorate_path())
        revision = put(member.start(), "a")
        problem = f"cannot read the credentials file {file}"
        member.wait_for_log(problem)
        doctor = run(sys.executable, "-m", "quorate", "doctor", f"--endpoints={member.endpoint}", f"--backup-url={url}")
        assert problem in " ".join(doctor.stdout.split())

        file.write_text(VALID.replace(SECRET, f"{SECRET}-wrong"))
        member.wait_for_log("SignatureDoesNotMatch")
        file.write_text(VALID)
        wait_archived(member, revision)
        restored = succeeds("restore", url, f"--output={tmp_path}/db", "-w", "json")
        assert json.loads(restored)["revision"] == revision
        assert member.log().count("started the backup agent") == 1
        assert SECRET not in member.log()
