"""An in-memory S3 bucket on loopback that delays each response and counts requests. It has no multipart uploads."""

import asyncio
import re
import threading
import time
from bisect import bisect_left, bisect_right, insort
from collections import Counter
from email.utils import formatdate
from typing import Any
from urllib.parse import parse_qsl, unquote

import uvloop

PAGE_SIZE = 1000
ETAG = "0" * 32
_LENGTH = re.compile(rb"content-length: (\d+)", re.IGNORECASE)


class MemoryS3:
    """The bucket. `counts` has the requests by kind, and the bytes "uploaded" and "downloaded" with HTTP headers."""

    def __init__(self, delay_s: float) -> None:
        self.delay_s = delay_s
        self.counts: Counter[str] = Counter()
        self._keys: list[str] = []
        self._objects: dict[str, tuple[bytes, str, str]] = {}  # the content, the HTTP date, and the row in a listing
        self.loop = uvloop.new_event_loop()
        server = self.loop.run_until_complete(
            self.loop.create_server(lambda: _Connection(self), "127.0.0.1", 0, backlog=1024)
        )
        self.url = f"s3://bucket/etcd?endpoint=http://127.0.0.1:{server.sockets[0].getsockname()[1]}"
        threading.Thread(target=self.loop.run_forever, daemon=True).start()

    def put(self, key: str, content: bytes, time_s: float) -> None:
        """Store an object with a modification time."""
        if key not in self._objects:
            insort(self._keys, key)
        modified = time.strftime("%Y-%m-%dT%H:%M:%S.000Z", time.gmtime(time_s))
        row = (
            f"<Contents><Key>{key}</Key><LastModified>{modified}</LastModified><ETag>&quot;{ETAG}&quot;</ETag>"
            f"<Size>{len(content)}</Size><StorageClass>STANDARD</StorageClass></Contents>"
        )
        self._objects[key] = content, formatdate(time_s, usegmt=True), row

    def respond(self, method: str, target: str, body: bytes) -> tuple[str, bytes]:
        """Return the kind of a request, and the response."""
        path, _, query = target.partition("?")
        key = unquote(path).removeprefix("/bucket/")
        if "list-type" in query:
            return "LIST", _response(200, self._list(dict(parse_qsl(query))).encode())
        if method == "POST" and query.startswith("delete"):
            return "DELETE", _response(200, self._delete(re.findall("<Key>(.*?)</Key>", body.decode())).encode())
        if method == "PUT":
            self.put(key, body, time.time())
            return method, _response(200, b"")
        if method != "GET":
            return method, _response(400, b"<Error><Code>NotImplemented</Code></Error>")
        if key not in self._objects:
            return method, _response(404, b"<Error><Code>NoSuchKey</Code></Error>")
        content, date, _ = self._objects[key]
        return method, _response(200, content, f"Last-Modified: {date}\r\n")

    def _delete(self, keys: list[str]) -> str:
        for key in keys:
            if self._objects.pop(key, None):
                del self._keys[bisect_left(self._keys, key)]
        return f"<DeleteResult>{''.join(f'<Deleted><Key>{key}</Key></Deleted>' for key in keys)}</DeleteResult>"

    def _list(self, query: dict[str, str]) -> str:
        keys, prefix = self._keys, query.get("prefix", "")
        after = query.get("continuation-token") or query.get("start-after", "")
        at, end = bisect_right(keys, max(prefix, after)), bisect_left(keys, f"{prefix}\x7f")
        rows = []
        if "delimiter" in query:
            while at < end:
                folder, slash, _ = keys[at].removeprefix(prefix).partition("/")
                common = f"<CommonPrefixes><Prefix>{prefix}{folder}/</Prefix></CommonPrefixes>"
                rows.append(common if slash else self._objects[keys[at]][2])
                at = bisect_left(keys, f"{prefix}{folder}/\x7f") if slash else at + 1
            rows.sort()
        else:
            stop = min(end, at + PAGE_SIZE)
            rows = [self._objects[key][2] for key in keys[at:stop]]
            if stop < end:
                rows.append(f"<NextContinuationToken>{keys[stop - 1]}</NextContinuationToken>")
        return f"<ListBucketResult>{''.join(rows)}</ListBucketResult>"


def _response(status: int, body: bytes, headers: str = "") -> bytes:
    return f'HTTP/1.1 {status} \r\nContent-Length: {len(body)}\r\nETag: "{ETAG}"\r\n{headers}\r\n'.encode() + body


class _Connection(asyncio.Protocol):
    def __init__(self, bucket: MemoryS3) -> None:
        self._bucket = bucket
        self._received = b""

    def connection_made(self, transport: Any) -> None:
        self._transport = transport

    def data_received(self, data: bytes) -> None:
        self._received += data
        head, separator, body = self._received.partition(b"\r\n\r\n")
        if not separator or (not head.startswith(b"GET") and (n := _LENGTH.search(head)) and len(body) < int(n[1])):
            return
        method, target, _ = head.decode().split(" ", 2)
        kind, response = self._bucket.respond(method, target, body)
        self._bucket.counts.update({kind: 1, "uploaded": len(self._received), "downloaded": len(response)})
        self._received = b""
        self._bucket.loop.call_later(self._bucket.delay_s, self._send, response)

    def _send(self, response: bytes) -> None:
        if not self._transport.is_closing():
            self._transport.write(response)
