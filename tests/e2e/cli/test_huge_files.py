"""A huge file that is given as a configuration or a certificate is refused without being read whole."""

import tracemalloc

import pytest

from quorate.base.small_file import MAX_BYTES, read_small_file
from tests.support.oracle import QUORATE_ETCDCTL, quorate_command, run


@pytest.mark.process
@pytest.mark.parametrize("flag", ["--config-file", "--cacert"])
def test_file_beyond_the_limit_is_refused(flag, tmp_path):
    with open(tmp_path / "huge", "wb") as file:
        file.truncate(MAX_BYTES + 1)
    command = quorate_command() if flag == "--config-file" else [*QUORATE_ETCDCTL, "--endpoints=unix:none", "get", "k"]
    done = run(*command, f"{flag}={tmp_path}/huge")
    assert (done.returncode != 0, "huge: the file is larger than 64 " in done.stderr) == (True, True), done.stderr


def test_memory_follows_the_size_of_the_file(tmp_path):
    (tmp_path / "file").write_bytes(content := bytes(range(256)) * 2000)
    tracemalloc.start()
    try:
        assert read_small_file(str(tmp_path / "file")) == content
        assert tracemalloc.get_traced_memory()[1] < 4 * len(content)
    finally:
        tracemalloc.stop()
