"""Encoding of keys in JSON and URLs. Keys are bytes, so they are percent-encoded: `/registry/caf%C3%A9`."""

from urllib.parse import quote_from_bytes, unquote_to_bytes

from starlette.requests import Request

from quorate.client.ranges import prefix_end


def quote_key(key: bytes) -> str:
    return quote_from_bytes(key, safe="/:@,;$!*'()~")


def range_json(key: bytes, end: bytes) -> dict[str, str] | None:
    """Return the `key` and `range_end` of a request for JSON, with the kind of range; None if both are empty."""
    if not end:
        scope = "key"
    elif end == b"\0" and key in (b"", b"\0"):
        scope = "all"
    else:
        scope = "prefix" if end == prefix_end(key) else "range"
    return {"scope": scope, "key": quote_key(key), "end": quote_key(end)} if key or end else None


def query(request: Request) -> dict[str, bytes]:
    """Return the query parameters, with their values as bytes."""
    pairs = [part.partition(b"=") for part in request.scope["query_string"].split(b"&")]
    return {name.decode("latin-1"): unquote_to_bytes(value) for name, _, value in pairs}
