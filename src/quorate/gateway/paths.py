"""Path normalization as in Go's ServeMux, which redirects a request to the canonical form of its path."""

import posixpath
from typing import Final
from urllib.parse import quote as url_quote

from quorate.wire.web import Field, HttpReply, HttpRequest

_HTML_ESCAPES: Final = str.maketrans({"&": "&amp;", "<": "&lt;", ">": "&gt;", '"': "&#34;", "'": "&#39;"})  # as in Go
_IN_PATH: Final = "/%!$&'()*+,;=:@[]"  # what Go leaves unescaped, besides the unreserved characters


def path_of(request: HttpRequest) -> str:
    """Return the request's path, with the legacy prefix /v3beta/ replaced by /v3/."""
    path = request.path().decode("latin-1")
    return "/v3/" + path[len("/v3beta/") :] if path.startswith("/v3beta/") else path


def clean(path: str) -> str:
    """Return the canonical path, without empty, `.` or `..` segments."""
    if path.startswith("/") and "//" not in path and "/." not in path:
        return path
    cleaned = posixpath.normpath("/" + path.lstrip("/"))
    return cleaned + "/" if path.endswith("/") and cleaned != "/" else cleaned


def redirect(request: HttpRequest, reply: HttpReply, extra: list[Field], path: str) -> None:
    """Redirect to `path`, which keeps its escapes. The `extra` headers come first."""
    target = url_quote(path, safe=_IN_PATH, encoding="latin-1")
    target += f"?{request.query().decode('latin-1')}" if request.query() else ""
    headers = [*extra, (b"Location", target.encode("latin-1"))]
    body = b""
    if request.method in (b"GET", b"HEAD"):
        headers.append((b"Content-Type", b"text/html; charset=utf-8"))
        body = f'<a href="{target.translate(_HTML_ESCAPES)}">Temporary Redirect</a>.\n\n'.encode()
    reply.respond(307, headers, body if request.method == b"GET" else b"")
