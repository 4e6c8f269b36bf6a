"""The permission that a gRPC method or an HTTP route requires while authentication is enabled. Each declares one.

The TLS settings of the port apply before any of them. The JSON gateway and the gRPC proxy pass the caller's credentials
to a member's method, so its declaration also holds for them. tests/e2e/api/test_callers.py checks each declaration.
"""

from typing import Final

# `api.check` enforces the positive values before it calls the handler.
NEEDS_USER: Final = 1
NEEDS_ROOT: Final = 2

ANONYMOUS: Final = 0  # all callers are alike, and a token is ignored
ANY_PEER: Final = -1  # the same, but the route must be served only on the peer port

# The handler enforces these, or the Raft entry does, because the request matters or etcd makes other checks first.
CHECKS_TOKEN: Final = -2  # no user is needed, but an invalid token is refused
CHECKS_USER: Final = -3
CHECKS_ROOT: Final = -4
CHECKS_REQUEST: Final = -5  # a user who has the permission for the keys, lease, user, role or action in the request
