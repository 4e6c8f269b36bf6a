"""A real member inside a test process: no binary, no container, up in a moment.

    with EmbeddedMember() as etcd, etcd.client() as client:
        client.put("k", "v")

It is the same server as the command `etcd`, on ports of its own on the loopback, in a thread of its own, in a temporary
directory without fsync unless told otherwise. `EmbeddedCluster` is three of them (or more) that form a cluster. With
pytest, the plugin `quorate_pytest` provides them as fixtures.

Any client works with them, `quorate.client` only comes at hand.
"""

from importlib import import_module
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from quorate.testing.cluster import EmbeddedCluster
    from quorate.testing.member import EmbeddedMember
else:

    def __getattr__(name: str) -> object:
        # Loaded on first use, so that importing `quorate.testing.fixtures` does not load the server.
        if name not in __all__:
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        return getattr(import_module(f"{__name__}.{'cluster' if name == 'EmbeddedCluster' else 'member'}"), name)


__all__ = ["EmbeddedCluster", "EmbeddedMember"]
