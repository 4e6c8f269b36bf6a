"""Authentication and authorization: users, roles, permissions and tokens.

Reading order: `ranges` (the union of granted key ranges) with `interval_tree`, `store` (users, roles and permission
checks), `password` (bcrypt, off the event loop) with `password_cache` and `password_queue`, `tokens` (simple tokens),
`jwt` (signed tokens), `options` (`--auth-token`), `access` (identifying the user of a call), `revocations` (which
streams end after a revocation).

Each method and route declares one of the `needs`. `server.kv.permissions` has the permissions for keys and leases.
"""
