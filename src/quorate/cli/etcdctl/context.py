"""The context of an etcdctl command: its flags, its arguments and its connection to the cluster.

The environment, the TLS files and the output format are read when the command first uses the cluster, which is after it
has checked its arguments. This way, errors are reported in the same order as upstream's.
"""

lazy from collections.abc import Sequence
lazy from importlib import import_module
lazy from typing import Any

from quorate.cli.framework.command import Command
from quorate.cli.framework.flags import SHADOWED
from quorate.cli.framework.program import BAD_FEATURE, ERROR, ExitError
from quorate.cli.shared.context import Context as ClusterContext
lazy from quorate.cli.etcdctl.connect import open_session
lazy from quorate.cli.etcdctl.printers import Printer
lazy from quorate.cli.etcdctl.session import CallError, Session
lazy from quorate.client import kv_codec, methods
lazy from quorate.client.method import Message, Method
lazy from quorate.proto import rpc_pb2 as pb
lazy from quorate.runtime.log.zap import ZapLog

FORMATS = {
    "simple": "simple:SimplePrinter",
    "json": "gojson:JsonPrinter",
    "fields": "fields:FieldsPrinter",
    "table": "table:TablePrinter",
    "protobuf": "protobuf:ProtobufPrinter",
    "yaml": "yamltext:YamlPrinter",
}


def make_printer(name: str, hexadecimal: bool) -> Printer:
    """Return the printer of a format. Raises ExitError for an unknown one."""
    if name not in FORMATS:
        raise ExitError(BAD_FEATURE, "unsupported output format")
    module, _, kind = FORMATS[name].partition(":")
    printer: Printer = getattr(import_module(f"quorate.cli.etcdctl.printers.{module}"), kind)(hexadecimal)
    return printer


class Context(ClusterContext):
    """One run of one command."""

    def __init__(self, path: Sequence[Command]) -> None:
        super().__init__(path)
        self._printer: Printer | None = None
        self._session: Session | None = None
        self._opened: list[Session] = []

    def selected_endpoints(self) -> list[str]:
        """Return the endpoints to query: the given ones, or with --cluster all client URLs of the members."""
        self.prepare()
        if not self.on("cluster"):
            return self.endpoints()
        failure = "failed to fetch endpoints from etcd cluster member list: {}"
        answer = self.call(methods.MEMBER_LIST, pb.MemberListRequest(linearizable=True), wrap=failure)
        return [url for member in answer.members for url in member.clientURLs]

    @property
    def session(self) -> Session:
        if self._session is None:
            self.prepare()  # the environment may name the endpoints
            self._session = self.open(self.endpoints())
        return self._session

    def open(self, endpoints: list[str]) -> Session:
        """Return a new session."""
        self.prepare()
        self._opened.append(open_session(self, endpoints))
        return self._opened[-1]

    def prepare(self) -> None:
        """Read the environment and choose the printer, unless that was done before."""
        super().prepare()
        if self._printer is None:
            self._printer = make_printer(self.text("write-out"), self.on("hex"))

    def on_conflict(self, variable: str) -> None:
        """Fail, as upstream does."""
        ZapLog().fatal("flags/flag.go:86", SHADOWED, environment_variable=variable)
        raise ExitError(ERROR)

    def no_response_text(self, text: str) -> str:
        """Return upstream's text, which names no endpoint."""
        return text

    @property
    def printer(self) -> Printer:
        self.prepare()
        assert self._printer is not None
        return self._printer

    def method(self, name: str) -> Method[Any]:
        """Return an RPC by name. The simple and json formats use `kv_codec`, which avoids importing protobuf."""
        is_enough = self.printer.name in ("simple", "json") and hasattr(kv_codec, name)
        found: Method[Any] = getattr(kv_codec if is_enough else import_module("quorate.client.methods"), name)
        return found

    def call[Answer](
        self, method: Method[Answer], request: Message, limited: bool = True, status: int = ERROR, wrap: str = "{}"
    ) -> Answer:
        """Make a call, with --command-timeout if `limited`. On failure, raise ExitError with `status`."""
        session = self.session
        try:
            return session.call(method, request, self.command_timeout_s if limited else None)
        except CallError as error:
            raise ExitError(status, wrap.format(error.text)) from None

    def answer[Answer](
        self,
        kind: str,
        method: Method[Answer],
        request: Message,
        *extra: object,
        limited: bool = True,
        status: int = ERROR,
        wrap: str = "{}",
    ) -> Answer:
        """Make a call, print the response and return it. `kind` and `extra` are passed to the printer."""
        answer = self.call(method, request, limited, status, wrap)
        self.printer.show(kind, answer, *extra)
        return answer

    def close(self) -> None:
        for session in self._opened:
            session.close()
