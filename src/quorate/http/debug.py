"""/debug/vars, the JSON object that Go's expvar serves in etcd, and /config/local/log, which sets the log level.

    {
    "cmdline": ["etcd","--name=m1"],
    "file_descriptor_limit": 20000,
    "memstats": {"Alloc":6831760,...},
    "raft.status": {"id":"8e9e05c52164694d","term":2,...,"progress":{"8e9e...":{"match":6,"next":7,"state":...}}}
    }

`memstats` has those fields of Go's runtime.MemStats that have a Python equivalent. etcd served /config/local/log up to
3.4. Quorate serves it with --enable-pprof.
Source: etcd's server/etcdserver/api/etcdhttp/base.go and metrics (expvar), raft's status.go.
"""

import json
from collections.abc import Callable, Mapping, Sequence
from typing import Final

from quorate.auth.access import TokenCaller
from quorate.auth.needs import ANONYMOUS, CHECKS_ROOT, NEEDS_ROOT
from quorate.base.redaction import without_secrets
from quorate.http.mux import Mux, Reply, Request, Response
from quorate.raft.core import ROLE_NAMES
from quorate.raft.node import Status
from quorate.raft.tracker import PROGRESS_NAMES
from quorate.server.core import Server

_LEVELS: Final = ("debug", "info", "warn", "error", "dpanic", "panic", "fatal")
_OLD_LEVELS: Final = {"notice": "info", "warning": "warn", "critical": "fatal", "trace": "debug"}


def add_vars(
    mux: Mux,
    server: Server,
    command: Sequence[str],
    descriptors: Callable[[], int],
    memory: Callable[[], Mapping[str, object]],
    steps: Callable[[], Sequence[Mapping[str, object]]],
) -> None:
    """Serve /debug/vars.

    `descriptors` returns the file descriptor limit, `memory` the memory statistics under Go's names, and `steps` the
    longest event-loop steps.
    """

    def show(_: Request, reply: Reply) -> None:
        shown = {
            "cmdline": without_secrets(command),
            "file_descriptor_limit": descriptors(),
            "memstats": dict(memory()),
            "raft.status": raft_status(server.node.status()),
            "quorate.longest_steps": list(steps()),
        }
        lines = [f"{json.dumps(name)}: {json.dumps(value, separators=(',', ':'))}" for name, value in shown.items()]
        body = "{\n" + ",\n".join(lines) + "\n}\n"
        reply(Response(200, body.encode(), (("Content-Type", "application/json; charset=utf-8"),)))

    mux.add("/debug/vars", show, "GET", need=ANONYMOUS)


def raft_status(status: Status) -> dict[str, object]:
    """Return the Raft status with the field names of etcd's raft library."""
    progress = {
        f"{member:x}": {"match": one.match, "next": one.next, "state": PROGRESS_NAMES[one.state]}
        for member, one in sorted(status.progress.items())
    }
    return {
        "id": f"{status.id:x}",
        "term": status.term,
        "vote": f"{status.vote:x}",
        "commit": status.commit,
        "lead": f"{status.lead:x}",
        "raftState": ROLE_NAMES[status.state],
        "applied": status.applied,
        "progress": progress,
        "leadtransferee": f"{status.lead_transferee:x}",
    }


def add_log_level(mux: Mux, server: Server, set_level: Callable[[str], None]) -> None:
    """Serve PUT /config/local/log: {"Level":"DEBUG"}. If authentication is enabled, it requires the root role."""

    def change(request: Request, reply: Reply) -> None:
        caller = TokenCaller(request.headers.get("authorization", "").encode("latin-1", "replace"))
        refused = server.authorizer.call_error(NEEDS_ROOT, caller)
        if refused is not None:
            reply(_message(403, refused.text))
            return
        try:
            body = json.loads(request.body)
            wanted = {str(name).lower(): value for name, value in body.items()}.get("level", "")
        except ValueError, AttributeError:
            reply(_message(400, "Invalid json body"))
            return
        level = _OLD_LEVELS.get(str(wanted).lower(), str(wanted).lower())
        if level not in _LEVELS:
            reply(_message(400, f"Invalid log level {wanted}"))
            return
        set_level(level)
        reply(Response(204, b"", ()))

    mux.add("/config/local/log", change, "PUT", need=CHECKS_ROOT)


def _message(status: int, text: str) -> Response:
    body = json.dumps({"message": text}, separators=(",", ":")).encode()
    return Response(status, body, (("Content-Type", "application/json"),))
