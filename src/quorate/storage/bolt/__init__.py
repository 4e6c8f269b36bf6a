"""Reads and writes the bbolt file format, which `member/snap/db` uses.

Reading order: `page` (formats), `sums` (checksums), `tree` and `cursor` (reading a bucket), `freelist`, `edit` (turning
changes into new pages), `tx` (transactions and the two phases of a commit), `reach` (finding the pages in use), `db`
(opening, ordering commits), `check` (consistency check), `compact` (the copy made by defragmentation), `residency`
(uncached pages), `lenient` (reading damaged leaves), `naming` (entries in error messages).
"""

from quorate.storage.bolt.compact import DenseCopy
from quorate.storage.bolt.db import Db
from quorate.storage.bolt.tree import Scan, Tree
from quorate.storage.bolt.tx import Bucket, Commit, ReadTx, WriteTx

__all__ = ["Bucket", "Commit", "Db", "DenseCopy", "ReadTx", "Scan", "Tree", "WriteTx"]
