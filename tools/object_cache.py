"""A content-addressed cache of C object files, which builds in different directories can share.

A source file is preprocessed once. The key is a hash of that text, the flags and the compiler's identity. On a miss the
compiler gets that same text, so an entry matches its key even if another process rewrites a source or a header.
"""

import contextlib
import hashlib
import os
import subprocess
import tempfile
import uuid
import zlib
from collections.abc import Callable
from pathlib import Path

MAX_BYTES = 256 << 20
GZIP = 31  # zlib's `wbits` for the gzip format, whose checksum and length reveal a corrupt or truncated entry
# With these flags the compiler reads files that the key does not cover, or embeds the path of the object file.
UNCACHED_FLAGS = ("-fprofile-", "-fauto-profile", "--coverage", "-fplugin", "-fpass-plugin")


class ObjectCache:
    """A folder with one file for each object. Threads and processes may share it, and its I/O errors are ignored."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.hits: list[Path] = []
        self.misses: list[Path] = []
        self.identities: dict[tuple[str, ...], bytes] = {}

    def compile(self, command: list[str], run: Callable[[list[str]], object]) -> None:
        """Produce the object of `CC ... -c SOURCE -o OBJECT ...`. `run` executes a command, and raises if it fails."""
        at = command.index("-o")
        source, target = command[at - 1], Path(command[at + 1])
        compiler = [word for word in command[: at - 1] + command[at + 2 :] if word != "-c"]
        # Include paths name the virtual environment. The preprocessed text has their whole effect.
        portable = tuple(word for word in compiler if word == "-I" or not word.startswith("-I"))
        text = None
        if not any(word.startswith(UNCACHED_FLAGS) for word in compiler):
            with contextlib.suppress(OSError, subprocess.CalledProcessError):  # `run` reports the error below
                identity = self.identity(portable)
                text = subprocess.run([*compiler, "-E", source], capture_output=True, check=True).stdout
        if text is None:
            self.misses.append(target)
            run(command)
            return
        key = hashlib.sha256(identity + text).hexdigest()
        content = self.load(key)
        (self.misses if content is None else self.hits).append(target)
        if content is None:
            with tempfile.TemporaryDirectory(dir=target.parent) as private:
                preprocessed, output = Path(private, f"{target.stem}.i"), Path(private, target.name)
                preprocessed.write_bytes(text)
                run([*portable, "-c", str(preprocessed), "-o", str(output)])
                content = output.read_bytes()
            self.store(key, content)
        write_atomically(target, content)

    def identity(self, compiler: tuple[str, ...]) -> bytes:
        """Return a hash of the flags, and of what the compiler reports when it runs with them.

        The report has the target, the versions of the compiler and the assembler, GCC's checksum of its executable, and
        the flags that a wrapper script or `-march=native` adds.
        """
        if compiler not in self.identities:
            report = b""
            for stage in (["-S", "-x", "c"], ["-c", "-x", "assembler"]):  # one run would name a random temporary file
                probe = [*compiler, "-v", *stage, os.devnull, "-o", os.devnull]
                report += subprocess.run(probe, capture_output=True, check=True).stderr
            report = report.replace(b"-compilation-dir=" + os.getcwdb(), b"")  # Clang prints this even with -g0
            self.identities[compiler] = hashlib.sha256(repr((compiler, report)).encode()).digest()
        return self.identities[compiler]

    def load(self, key: str) -> bytes | None:
        """Return an object and mark it as used, or return None if its entry is missing or corrupt."""
        entry = self.folder / f"{key}.o.gz"
        with contextlib.suppress(OSError):
            os.utime(entry)
        try:
            return zlib.decompress(entry.read_bytes(), GZIP)
        except OSError, zlib.error:
            return None

    def store(self, key: str, content: bytes) -> None:
        """Add an object, if the folder is writable and has space."""
        with contextlib.suppress(OSError):
            self.folder.mkdir(parents=True, exist_ok=True)
            write_atomically(self.folder / f"{key}.o.gz", zlib.compress(content, 1, GZIP))

    def trim(self, max_bytes: int = MAX_BYTES) -> None:
        """Remove the least recently used entries above `max_bytes`, and with them what killed builds have left."""
        entries = []
        with contextlib.suppress(OSError):
            for path in self.folder.glob("[0-9a-f]" * 64 + ".o.gz*"):
                with contextlib.suppress(OSError):
                    status = path.stat()
                    entries.append((status.st_mtime_ns, status.st_size, path))
        total = 0
        for _, size, path in sorted(entries, reverse=True):
            total += size
            if total > max_bytes:
                with contextlib.suppress(OSError):
                    path.unlink()


def write_atomically(path: Path, content: bytes) -> None:
    """Replace a file, so that other processes read either its old or its new content."""
    temporary = path.with_name(f"{path.name}.{uuid.uuid4().hex}")
    try:
        temporary.write_bytes(content)
        temporary.replace(path)
    finally:
        temporary.unlink(missing_ok=True)
