"""The JSON gateway: serves HTTP requests under /v3/ by calling the same methods as gRPC does.

Reading order:

- `routes` maps paths to methods, `paths` normalizes paths, and `head` reads metadata and timeouts from headers
- `handler` is the entry point and reads requests, using `gojson` (syntax), `decode` (messages) and `base64`
- `plain` is the fast path for short, ordinary requests
- `call` runs a call and writes its response, using `encode` (messages) and `lines` (streams)
- `websocket` carries the same requests and responses over a WebSocket
"""
