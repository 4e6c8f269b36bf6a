"""A drop-in replacement for the PyPI package `etcd3` 0.12 (python-etcd3).

    from quorate.compat import etcd3        # was: import etcd3

It has that package's modules, names, arguments, results and exceptions, and is built on `quorate.client`. So watches
survive reconnects and restarts, tokens are renewed, and neither grpcio nor an old protobuf is needed. Locks use the
same keys, so they exclude holders that still use python-etcd3. docs/python/etcd3.md lists the differences.

Reading order: `client` combines the classes in `keys`, `watch`, `leases`, `locks` and `members`, which share `base`.
`stubs` connects them to `quorate.client`. `transactions`, `events`, `exceptions`, `etcdrpc` and `utils` hold the
remaining names of python-etcd3.
"""

from quorate.compat.etcd3 import etcdrpc, events, exceptions, leases, locks, members, transactions, utils, watch
from quorate.compat.etcd3.client import Etcd3Client, Transactions, client
from quorate.compat.etcd3.exceptions import Etcd3Exception
from quorate.compat.etcd3.leases import Lease
from quorate.compat.etcd3.locks import Lock
from quorate.compat.etcd3.members import Member

__version__ = "0.12.0"

__all__ = [
    "Etcd3Client",
    "Etcd3Exception",
    "Lease",
    "Lock",
    "Member",
    "Transactions",
    "client",
    "etcdrpc",
    "events",
    "exceptions",
    "leases",
    "locks",
    "members",
    "transactions",
    "utils",
    "watch",
]
