"""Bytes to events, without sockets: HTTP/2 made for gRPC, and HTTP/1.1.

Reading order:

- `rpc`, `web` and `endpoint`: the seams to services, to HTTP handlers and to the runtime
- `frames`, `headers` (HPACK) over `hpack_tables`, `pieces` (queues of unsent bytes)
- the layers of a connection: `flow` (streams, windows, output), `defence` (what a peer may cost us), `http2` (frames)
- `grpc` (status, timeouts), `deframe` (messages out of DATA)
- the server's role: `request` (what a header list asks for), `http2rpc` and `http2web` (who answers it), `server`
- the client's role: `client`
- `http1` over `chunks`
"""
