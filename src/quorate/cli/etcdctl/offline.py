"""The offline commands of etcdctl 3.5: `snapshot status`, `snapshot restore` and `defrag --data-dir`.

Since 3.6 upstream has them only in etcdutl. Here they run etcdutl's code, print 3.5's deprecation notice on stderr, and
also accept 3.6's flags.
"""

import sys
from collections.abc import Callable

from quorate.cli.etcdctl.context import Context
from quorate.cli.etcdutl import directory, snapshot
from quorate.cli.etcdutl.context import Context as Offline
from quorate.cli.etcdutl.main import with_errors_explained


def status(context: Context) -> None:
    _run(snapshot.status, context, "Deprecated: Use `etcdutl snapshot status` instead.")


def restore(context: Context) -> None:
    _run(snapshot.restore, context, "Deprecated: Use `etcdutl snapshot restore` instead.")


def defrag(context: Context) -> None:
    notice = "Use `etcdutl defrag` instead. The --data-dir is going to be decomissioned in v3.6."
    _run(directory.defrag, context, notice)


def _run(function: Callable[[Offline], None], context: Context, notice: str) -> None:
    sys.stderr.write(notice + "\n\n")
    sys.stderr.flush()
    offline = Offline(context.path)
    offline.values, offline.changed, offline.args = context.values, context.changed, context.args
    with_errors_explained(function, offline)
