"""Sans-IO protocol implementations: HTTP/2 specialized for gRPC, and HTTP/1.1. Nothing here touches a socket.

Reading order:

- `rpc`, `web` and `endpoint`: the interfaces to gRPC services, HTTP handlers and the runtime
- `frames`, `headers` (HPACK, with `hpack_tables`), `pieces` (queues of unsent bytes)
- the layers of a connection: `flow` (streams, windows, output), `abuse_limits`, `http2` (frames; lists all layers)
- `grpc` (status, timeouts), `deframe` (DATA frames to messages)
- the server: `request` (classifies requests), `http2rpc`, `gzip_call` and `http2web` (serve them), `server`
- the client: `client`
- `traffic` and `client_table`: what each client has done, for `quorate clients`
- HTTP/1.1: `http1head` (request heads), `http1reply` (output), `chunks` (chunked request bodies), `http1`
"""
