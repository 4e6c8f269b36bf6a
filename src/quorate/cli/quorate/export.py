"""`quorate export`: read keys from a cluster or a backup, and print them as a YAML map."""

import asyncio
import io
import os
import stat
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import BinaryIO, Final

from quorate import errors
from quorate.base.gotext import encode
from quorate.cli.framework.program import BAD_FEATURE, ERROR, ExitError, bad_args
from quorate.cli.quorate.shared.archive import warn
from quorate.cli.quorate.shared.hints import plural, show_key
from quorate.cli.quorate.shared.selection import revision_of, selection_of
from quorate.cli.quorate.shared.sources import CLUSTER, access_to_source, source_kind
from quorate.cli.shared.access import cluster_errors
from quorate.cli.shared.context import Context
from quorate.client.errors import EtcdError, PermissionDeniedError
from quorate.client.ranges import span
from quorate.ops.backup.reading.scope import Scope
from quorate.ops.keys import export, map_writer
from quorate.ops.keys.paging import Pager
from quorate.ops.probe.access import Access

PAGE_KEYS_MAX: Final = 1000


def run(context: Context) -> None:
    """Print the selected keys."""
    selection = selection_of(context)
    if not selection.key and not selection.prefixes:
        raise bad_args("export needs --prefix=PREFIX, a key that is not empty, or --all-keys")
    context.prepare()
    if "write-out" in context.changed and context.text("write-out") not in ("simple", "yaml"):
        raise ExitError(BAD_FEATURE, "export writes only YAML; for JSON, use `etcdctl get --prefix PREFIX -w json`")
    key, is_prefix = encode(selection.key or selection.prefixes[0]), not selection.key
    scope = Scope((key,)) if is_prefix else Scope(keys=frozenset([key]))
    revision = revision_of(context) if source_kind(context) == CLUSTER else 0
    compacted = {errors.COMPACTED.text: f"{errors.COMPACTED.text}; export a later revision, or use --from FILE"}
    needs = "export needs a user who may read all selected keys"
    with access_to_source(context, scope) as access, cluster_errors(context, needs, compacted):
        asyncio.run(_export(access, key, is_prefix, revision))


class _Printer:
    """Prints an export. Nothing is printed before the first call of `add` or `finish`."""

    def __init__(self, output: BinaryIO, key: bytes, is_prefix: bool) -> None:
        self._output = output
        self._key = key
        self._is_prefix = is_prefix
        self._start = map_writer.header(key, is_prefix)
        self._count = self._leased = self._size = 0

    @property
    def is_empty(self) -> bool:
        """Whether a key or prefix has selected nothing."""
        return bool(self._key) and not self._count and not self._leased

    def add(self, key: bytes, value: bytes, lease: int) -> None:
        if lease:
            self._leased += 1
        else:
            self._count += 1
            self._write(map_writer.entry(key, value))

    def finish(self, revision: int, has_near_keys: bool) -> None:
        """Print the end, and the summary. `has_near_keys` tells whether other keys begin with the selected key."""
        self._write(map_writer.ending(self._count > 0))
        self._output.flush()
        skipped = f", and skipped {plural(self._leased, 'key')} with a lease" if self._leased else ""
        sys.stderr.write(f"Exported {plural(self._count, 'key')} at revision {revision}{skipped}.\n")
        if self._size > export.BYTES_MAX:
            warn(f"the file is {export.TOO_LARGE}")
        if self.is_empty and self._is_prefix:
            warn(f"no key has the prefix {show_key(self._key)}")
        elif self.is_empty:
            near = ", but keys with that prefix exist; add --prefix" if has_near_keys else ""
            warn(f"there is no key {show_key(self._key)}{near}")

    def _write(self, text: str) -> None:
        self._size += self._output.write((self._start + text).encode())
        self._start = ""


async def _export(access: Access, key: bytes, is_prefix: bool, revision: int) -> None:
    async with access.client() as client:
        pager = Pager([span(key, None, prefix=is_prefix)], revision, most=PAGE_KEYS_MAX)
        with _output() as output:
            printer, near = _Printer(output, key, is_prefix), None
            while pager.rest:
                for pair in (await pager.next_page(client)).kvs:
                    printer.add(pair.key, pair.value, pair.lease)
            if printer.is_empty and not is_prefix:
                with suppress(PermissionDeniedError):
                    near = (await pager.read(client, *span(key, None, prefix=True), limit=1, keys_only=True)).kvs
            printer.finish(pager.revision, bool(near))


@contextmanager
def _output() -> Iterator[BinaryIO]:
    """Open standard output again, because `sys.stdout` ignores write errors such as a full disk."""
    try:
        number = sys.stdout.fileno()
    except io.UnsupportedOperation:
        yield sys.stdout.buffer
        return
    try:
        with open(number, "wb", closefd=False) as file:
            _make_private(number)
            yield file
    except BrokenPipeError, EtcdError:  # a DeadlineError is an OSError too
        raise
    except OSError as error:
        raise ExitError(ERROR, f"cannot write the export: {errors.reason_of(error)}") from None


def _make_private(descriptor: int) -> None:
    """Give a regular file mode 0600. The shell has created it, usually readable by all users."""
    mode = os.fstat(descriptor).st_mode
    if stat.S_ISREG(mode):
        try:
            os.fchmod(descriptor, 0o600)
        except OSError as error:
            if mode & (stat.S_IRGRP | stat.S_IROTH):
                warn(f"other users may read the export, because its mode cannot be set: {errors.reason_of(error)}")
