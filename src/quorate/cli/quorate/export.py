"""`quorate export`: read keys page by page, and print them as a YAML map."""

from __future__ import annotations

import asyncio
import io
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import BinaryIO, Final

from quorate import errors
from quorate.base.gotext import encode
from quorate.cli.etcdctl.access import access_of, cluster_errors
from quorate.cli.etcdctl.context import Context
from quorate.cli.framework.program import BAD_FEATURE, ERROR, ExitError, bad_args
from quorate.cli.quorate.shared.archive import warn
from quorate.cli.quorate.shared.hints import plural, show_key
from quorate.cli.quorate.shared.selection import revision_of, selection_of
from quorate.client.aio import Client
from quorate.client.errors import EtcdError, PermissionDeniedError
from quorate.client.ranges import span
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
    if context.text("write-out") not in ("simple", "yaml"):
        raise ExitError(BAD_FEATURE, "export writes only YAML; for JSON, use `etcdctl get --prefix PREFIX -w json`")
    revision, access = revision_of(context), access_of(context)
    key, is_prefix = encode(selection.key or selection.prefixes[0]), not selection.key
    compacted = {errors.COMPACTED.text: f"{errors.COMPACTED.text}; export a later revision"}
    with cluster_errors(context, "export needs a user who may read all selected keys", compacted):
        asyncio.run(_export(access, key, is_prefix, revision))


async def _export(access: Access, key: bytes, is_prefix: bool, revision: int) -> None:
    async with access.client() as client:
        pager = Pager([span(key, None, prefix=is_prefix)], revision, most=PAGE_KEYS_MAX)
        start, count, leased, size = map_writer.header(key, is_prefix), 0, 0, 0
        with _output() as output:
            while pager.rest:
                page = await pager.next_page(client)
                entries = [map_writer.entry(pair.key, pair.value) for pair in page.kvs if not pair.lease]
                count, leased = count + len(entries), leased + len(page.kvs) - len(entries)
                size += output.write((start + "".join(entries)).encode())
                start = ""
            size += output.write(map_writer.ending(count > 0).encode())
            output.flush()
        skipped = f", and skipped {plural(leased, 'key')} with a lease" if leased else ""
        sys.stderr.write(f"Exported {plural(count, 'key')} at revision {pager.revision}{skipped}.\n")
        if size > export.BYTES_MAX:
            warn(f"the file is {export.TOO_LARGE}")
        if not count and not leased and key:
            warn(await _why_empty(client, pager, key, is_prefix))


async def _why_empty(client: Client, pager: Pager, key: bytes, is_prefix: bool) -> str:
    if is_prefix:
        return f"no key has the prefix {show_key(key)}"
    with suppress(PermissionDeniedError):
        if (await pager.read(client, *span(key, None, prefix=True), limit=1, keys_only=True)).kvs:
            return f"there is no key {show_key(key)}, but keys with that prefix exist; add --prefix"
    return f"there is no key {show_key(key)}"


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
            yield file
    except (BrokenPipeError, EtcdError):  # a DeadlineError is an OSError too
        raise
    except OSError as error:
        raise ExitError(ERROR, f"cannot write the export: {errors.reason_of(error)}") from None
