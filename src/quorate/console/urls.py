"""Encoding of keys in JSON and URLs. Keys are bytes, so they are percent-encoded: `/registry/caf%C3%A9`."""

from __future__ import annotations

from urllib.parse import quote_from_bytes, unquote_to_bytes

from starlette.requests import Request


def quote_key(key: bytes) -> str:
    return quote_from_bytes(key, safe="/:@,;$!*'()~")


def query(request: Request) -> dict[str, bytes]:
    """Return the query parameters, with their values as bytes."""
    pairs = [part.partition(b"=") for part in request.scope["query_string"].split(b"&")]
    return {name.decode("latin-1"): unquote_to_bytes(value) for name, _, value in pairs}
