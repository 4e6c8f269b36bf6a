"""What several programs need. It imports none of them.

Reading order: `flags` (the connection flags), `context` (their variables, and the endpoints), `security` (TLS files and
credentials), `access` (the asyncio client), `program` with `hints` (advice after an error), `srv` (endpoints from DNS),
`timespec` (`--at` and `--to`), `formats` (etcd's texts for errors, IDs and bytes), `console_log`.
"""
