"""The `version` and `options` commands of etcdctl and etcdutl."""

from quorate.cli.framework.program import Context
from quorate.cli.framework.usage import flag_rows
from quorate.version import ETCD_VERSION, VERSION


def version(context: Context) -> None:
    """Print the etcd version that Quorate is compatible with, its API version, and Quorate's version."""
    api = ETCD_VERSION.rpartition(".")[0]
    name = context.path[0].name
    context.print(f"{name} version: {ETCD_VERSION}\nAPI version: {api}\nQuorate Version: {VERSION}\n")


def options(context: Context) -> None:
    context.print(f"The following options can be passed to any command:\n\n{flag_rows(context.path[0].flags)}")
