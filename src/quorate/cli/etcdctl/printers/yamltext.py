"""`get -w yaml`: values in readable form, and Kubernetes objects as `kubectl get -o yaml` shows them."""

from typing import Any

from quorate.cli.etcdctl.printers import Printer, write
from quorate.ops.keys.rendering import comment, document


class YamlPrinter(Printer):
    """Prints one YAML document per key, after a comment with the key."""

    name = "yaml"

    def show(self, kind: str, answer: Any, *extra: Any) -> None:  # noqa: ARG002
        if kind != "get":
            raise self.unsupported()
        for number, pair in enumerate(answer.kvs):
            name = comment(pair.key.decode(errors="backslashreplace"))
            whole = "" if self.keys_only else document(pair.value, pair.mod_revision)
            write(("---\n" * (number > 0 and not self.keys_only) + name + whole).encode())
