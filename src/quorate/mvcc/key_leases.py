"""The interface through which the store uses the lessor (`lease.lessor`), which is in a higher layer."""

from mypy_extensions import mypyc_attr


@mypyc_attr(allow_interpreted_subclasses=True)
class KeyLeases:
    """Which lease each key is attached to."""

    def lease_of(self, key: bytes) -> int:
        """Return the lease that the key is attached to, 0 for none."""
        raise NotImplementedError

    def attach(self, lease: int, key: bytes) -> None:
        """Attach a key to a lease. The caller has checked that the lease exists."""
        raise NotImplementedError

    def detach(self, lease: int, key: bytes) -> None:
        """Detach a key from the lease it is attached to."""
        raise NotImplementedError

    def exists(self, lease: int) -> bool:
        """Return whether there is such a lease."""
        raise NotImplementedError
