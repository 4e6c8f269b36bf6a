"""The command-line programs, one package each.

Reading order: `framework` (how commands are declared, parsed and run), `etcd` (the server and its proxies), `etcdctl`
(the client), `etcdutl` (offline tools), `quorate` (the entry point for everything that Quorate adds), `certs` and
`benchmark`. The module `srv` finds endpoints through DNS SRV records, for etcdctl and the proxies.
"""
