"""Tests that a file is memory-mapped only once, and is unmapped when the last view of the mapping is released."""

import subprocess
import sys
import threading
import time
from pathlib import Path

import psutil
import pytest

from quorate.runtime import mapping
from quorate.runtime.disk import OsDisk

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="reads the mappings from /proc")


def mappings(path: Path) -> list[tuple[int, int]]:
    """Return the length and the resident bytes of each mapping of a file."""
    return [(each.size, each.rss) for each in psutil.Process().memory_maps(grouped=False) if each.path == str(path)]


def test_a_growing_file_keeps_its_mapping_and_its_pages_can_be_evicted_from_memory(tmp_path: Path) -> None:
    path = tmp_path / "f"
    file = OsDisk().open(str(path), create=True)
    file.write_at(b"a" * 4096, 0)
    old = file.map()
    file.write_at(b"b" * 8192, 4096)
    new = file.map()
    assert new.tobytes() == b"a" * 4096 + b"b" * 8192
    assert mappings(path) == [(mapping.RESERVED_BYTES, 12288)]
    file.evict_map()
    assert mappings(path) == [(mapping.RESERVED_BYTES, 0)]
    file.close()
    del new
    assert old.tobytes() == b"a" * 4096
    del old
    assert mappings(path) == []


def test_an_outgrown_mapping_is_unmapped_in_another_thread(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(mapping, "RESERVED_BYTES", 1 << 20)
    monkeypatch.setattr(mapping, "STEP_BYTES", 1 << 16)
    threads: list[int] = []
    path = tmp_path / "f"
    file = OsDisk().open(str(path), create=True)
    file.truncate(1 << 18)
    old = file.map()
    file.write_at(b"x", (2 << 20) - 1)
    assert file.map()[-1] == ord("x")
    assert len(mappings(path)) == 2
    monkeypatch.setattr(mapping._Region, "evict", lambda _: threads.append(threading.get_ident()))
    del old
    deadline = time.monotonic() + 30
    while len(mappings(path)) == 2 and time.monotonic() < deadline:
        time.sleep(0.01)
    assert [length for length, _ in mappings(path)] == [4 << 20]
    assert threads
    assert threading.get_ident() not in threads
    file.close()


def test_only_file_size_is_mapped_if_reserving_address_space_fails(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(mapping, "RESERVED_BYTES", 1 << 62)
    file = OsDisk().open(str(tmp_path / "f"), create=True)
    file.write_at(b"a" * 4096, 0)
    assert file.map()[0] == ord("a")
    assert mappings(tmp_path / "f") == [(4096, 4096)]
    file.close()


def test_nothing_is_reserved_under_an_address_space_limit_when_a_file_is_mapped(tmp_path: Path) -> None:
    script = """
import resource, sys, psutil
from quorate.runtime.disk import OsDisk
resource.setrlimit(resource.RLIMIT_AS, (32 << 30, 32 << 30))
file = OsDisk().open(sys.argv[1], create=True)
for size in (4096, 8192):
    file.truncate(size)
    print(len(file.map()), [each.size for each in psutil.Process().memory_maps() if each.path == file.path])
file.truncate(40 << 30)
try:
    file.map()
except OSError as error:
    print(error.strerror)
"""
    run = subprocess.run([sys.executable, "-c", script, tmp_path / "f"], capture_output=True, text=True, check=True)
    assert run.stdout == "4096 [4096]\n8192 [8192]\nCannot allocate memory\n"
