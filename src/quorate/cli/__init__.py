"""The command-line programs, one package each. pyproject.toml has their layers.

- `framework`: how commands are declared, parsed and run.
- `shared`: what several programs need, above all the connection flags and a cluster's context.
- `etcd` (the server and its proxies), `etcdctl` (the client), `etcdutl` (offline tools), `benchmark`.
- `quorate` (the commands that Quorate adds), and `certs`.
- `main`: the entry point of `quorate`, which also runs all other programs.
"""
