"""The web console. It is an ordinary client in its own process, so it works with any etcd cluster.

Reading order:

- `serve` runs the HTTP server; `sidecar` starts it for `etcd --listen-console-url`.
- `app` has the routes and maps exceptions to responses; `security` has the sessions and the origin checks.
- `api` has the JSON handlers; `urls` encodes keys for them, and `denial` explains a denied request.
- `browse` lists and searches keys, `change` writes, deletes and undoes, and `past` detects a restored cluster.
- `versions` lists a key's history, and `download` exports a prefix for `quorate import`.
- `health`, `members` and `autopilot` supply the Overview and Members pages; `pool` keeps a client for each member.
- `fallback` chooses other members if the given endpoints stop.
- `live`, `space`, `leases`, `users`, `clients`, `audit` and `backups` each supply the page of that name.
- `display` renders values and diffs, with the masks of `ops.keys.redact`; `escaping` escapes unsafe Unicode.
- `static/` is the front end, starting at `main.js`. It has no build step.
"""
