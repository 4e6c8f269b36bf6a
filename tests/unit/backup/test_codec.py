"""Tests of backup encryption and key files, including compatibility with the `age` and `zstd` commands."""

import errno
import io
import shutil
import subprocess
from compression import zstd
from pathlib import Path
from typing import Any

import pytest

from quorate.ops.backup import codec
from quorate.ops.backup.errors import ArchiveError

SECRET, PUBLIC = codec.generate_key()
SIZES = [0, 10, 65536, 200_000]  # Sizes below, at and above the 64 KiB chunk size of the `age` encryption format.


class Limited(io.BytesIO):
    """A fake file that accepts bytes up to a size limit, and then raises the given error."""

    def __init__(self, size: int, error: BaseException) -> None:
        super().__init__()
        self.size, self.error = size, error

    def write(self, data: Any) -> int:
        if self.tell() >= self.size:
            raise self.error
        return super().write(data[: self.size - self.tell()])


def encrypted(data: bytes, *recipients: str) -> bytes:
    target = io.BytesIO()
    codec.encrypt(io.BytesIO(data), target, recipients or [PUBLIC])
    return target.getvalue()


def decrypted(data: bytes, *identities: str) -> bytes | None:
    target = io.BytesIO()
    return target.getvalue() if codec.decrypt(io.BytesIO(data), target, identities or [SECRET]) else None


def command(*words: str | Path, stdin: bytes = b"") -> bytes:
    if not shutil.which(words[0]):
        pytest.skip(f"{words[0]} is not installed")
    return subprocess.run(words, input=stdin, capture_output=True, check=True, timeout=60).stdout


def test_any_one_recipient_can_decrypt() -> None:
    (other_secret, other_public), (unrelated, _) = codec.generate_key(), codec.generate_key()
    stored = encrypted(b"value", PUBLIC, other_public)
    assert decrypted(stored, SECRET) == decrypted(stored, unrelated, other_secret) == b"value"
    assert decrypted(stored, unrelated) is None


@pytest.mark.parametrize("size", SIZES)
@pytest.mark.parametrize("error", [OSError(errno.ENOSPC, "full"), MemoryError()], ids=["disk", "memory"])
def test_failed_write_is_reported_wherever_it_happens(size: int, error: Exception) -> None:
    data = bytes(size)
    # Encryption adds at least 200 bytes, so a limit of `size + 150` makes the final write fail.
    for limit in (0, size // 2, size, size + 150):
        with pytest.raises(type(error)) as raised:
            codec.encrypt(io.BytesIO(data), Limited(limit, error), [PUBLIC])
        assert raised.value is error
    if size:
        with pytest.raises(type(error)) as raised:
            codec.decrypt(io.BytesIO(encrypted(data)), Limited(size - 1, error), [SECRET])
        assert raised.value is error


def test_failed_write_is_reported_if_the_file_is_buffered() -> None:
    raw = Limited(0, OSError(errno.ENOSPC, "full"))
    with io.BufferedWriter(raw) as target:
        with pytest.raises(OSError, match="full"):
            codec.encrypt(io.BytesIO(b"value"), target, [PUBLIC])
        raw.size = 1 << 20  # Raise the size limit, so that the flush on closing the file succeeds.


def test_truncated_ciphertext_is_not_reported_as_a_disk_error() -> None:
    with pytest.raises(ArchiveError, match="modified or truncated"):
        decrypted(encrypted(bytes(200_000))[:-1])


def test_recipients_are_normalized() -> None:
    assert codec.parse_recipients([f" {PUBLIC}\n", PUBLIC]) == [PUBLIC]


@pytest.mark.parametrize("text", ["", PUBLIC[:-1], "ssh-ed25519 AAAA", "\udcff", f"age1{'q' * 52}5cu47z"], ids=range(5))
def test_unusable_recipient_is_rejected(text: str) -> None:
    with pytest.raises(ArchiveError, match="invalid recipient"):
        codec.parse_recipients([PUBLIC, text])


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
@pytest.mark.parametrize("newline", ["\n", "\r\n"])
def test_identity_file_is_read_as_editors_save_it(tmp_path: Path, encoding: str, newline: str) -> None:
    other, _ = codec.generate_key()
    (tmp_path / "key").write_bytes(newline.join([f"# {PUBLIC}", "", f" {SECRET} ", other]).encode(encoding))
    assert codec.read_identities(str(tmp_path / "key")) == [SECRET, other]


@pytest.mark.parametrize(
    ("content", "message"),
    [("# nothing\n", "has no secret key"), (f"\n{PUBLIC}", "line 2: a public key"), (SECRET[:-1], "not a valid key")],
    ids=["empty", "public", "truncated"],
)
def test_bad_identity_file_is_explained_without_the_key(tmp_path: Path, content: str, message: str) -> None:
    (tmp_path / "key").write_text(content)
    with pytest.raises(ArchiveError, match=message) as raised:
        codec.read_identities(str(tmp_path / "key"))
    assert SECRET[16:40] not in str(raised.value)


def test_secret_key_in_the_wrong_place_is_not_quoted() -> None:
    for misuse in (lambda: codec.parse_recipients([SECRET]), lambda: codec.read_identities(SECRET)):
        with pytest.raises(ArchiveError, match="secret key") as raised:
            misuse()
        assert SECRET[16:40] not in str(raised.value)


@pytest.mark.parametrize("size", SIZES)
def test_age_command_reads_and_writes_the_same_format(tmp_path: Path, size: int) -> None:
    key, data = tmp_path / "key", b"x" * size
    command("age-keygen", "-o", key)
    (public,) = codec.parse_recipients([command("age-keygen", "-y", key).decode()])
    assert command("age", "-d", "-i", key, stdin=encrypted(data, public)) == data
    assert decrypted(command("age", "-r", public, stdin=data), *codec.read_identities(str(key))) == data


def test_age_keygen_derives_the_same_public_key() -> None:
    assert command("age-keygen", "-y", stdin=SECRET.encode()).decode().strip() == PUBLIC


def test_zstd_command_reads_and_writes_the_same_format() -> None:
    data = b"value" * 100_000
    assert command("zstd", "-d", stdin=zstd.compress(data)) == data
    assert zstd.decompress(command("zstd", stdin=data)) == data
