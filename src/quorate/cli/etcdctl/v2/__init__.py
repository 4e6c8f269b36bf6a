"""`ETCDCTL_API=2`: the commands of etcdctl before 3.4, run against a v3 server so that old runbooks keep working.

`cluster-health` and `member` print the old tool's output, using v3 calls and /health. The v2 store is not served: a
command that needs it fails and names the v3 equivalent.

Reading order: `commands` (declarations), `app` (parsing and help), `cluster` (endpoints, TLS and calls), `members` (the
commands). Source: etcdctl/ctlv2 in etcd 3.5.
"""
