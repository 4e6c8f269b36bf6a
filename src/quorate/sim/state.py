"""Compares a member's state with the model's at the same applied index: keys, leases, users, roles and alarms.

Members that equal the model also equal each other. The comparison fills none of the member's caches.
"""

from dataclasses import fields

from quorate.mvcc.revision import revision_key
from quorate.proto.auth_pb2 import Role, User
from quorate.proto.kv_pb2 import KeyValue
from quorate.server.core import Server
from quorate.sim.auth_model import Auth
from quorate.sim.model import Model, State
from quorate.storage.schema import AUTH_ROLES, AUTH_USERS, KEY


def quick_difference(model: Model, server: Server) -> str:
    """Compare only revisions and counts, which is cheap enough for every batch of entries. Return "" if they match."""
    state, store, auth = model.states[server.applier.consistent_index], server.store, server.auth
    found = (store.current_rev, store.compact_rev, len(server.lessor.leases()), auth.revision)
    expected = (state.rev, state.compact_rev, len(state.leases), state.auth.revision)
    return "" if found == expected else f"revision, compaction, leases, auth revision {found}, should be {expected}"


def difference(model: Model, server: Server) -> str:
    """Return how the member differs from the model, or "". No entry may be partly applied."""
    found, expected = _state_of(server), model.states[server.applier.consistent_index]
    for name in [field.name for field in fields(State)]:
        if getattr(found, name) != getattr(expected, name):
            return f"{name} {getattr(found, name)}, should be {getattr(expected, name)}"
    keys, wanted = _keys_of(server), model.select(b"\0", b"\0", expected.rev)
    if keys != wanted:
        differing = {kv.key for kv in [*keys, *wanted] if kv not in keys or kv not in wanted}
        return f"the keys {sorted(differing)} differ from the model"
    return ""


def _state_of(server: Server) -> State:
    store = server.store
    leases = {lease.id: (lease.ttl_s, frozenset(lease.keys)) for lease in server.lessor.leases()}
    return State(store.current_rev, store.compact_rev, leases, frozenset(server.alarms.list()), _auth_of(server))


def _auth_of(server: Server) -> Auth:
    """Read users and roles from the database, which a restart or a snapshot would load."""
    users = [User.FromString(value) for _, value in server.backend.range(AUTH_USERS, b"", b"")]
    roles = [Role.FromString(value) for _, value in server.backend.range(AUTH_ROLES, b"", b"")]
    return Auth(
        server.auth.enabled,
        server.auth.revision,
        {user.name.decode(): user.password for user in users},
        {user.name.decode(): tuple(user.roles) for user in users},
        {role.name.decode(): tuple((p.key, p.range_end, p.permType) for p in role.keyPermission) for role in roles},
    )


def _keys_of(server: Server) -> list[KeyValue]:
    index = server.store.index
    records = [server.backend.get(KEY, revision_key(*index.current(key))) for key in index.live.page(b"", b"", 0)]
    return [KeyValue.FromString(record or b"") for record in records]
