"""The errors of backup operations. Their texts are written for the operator."""


class ArchiveError(Exception):
    """An operation on an archive failed."""


class StoreError(ArchiveError):
    """The directory or bucket could not be read or written. A retry may succeed."""


class FullError(StoreError):
    """The store has no space for an object."""


class LockedError(StoreError):
    """The store's own retention period forbids a deletion for now."""


class ReplacedError(StoreError):
    """The store at the URL is not the one that the agent has been using."""

    def __init__(self, url: str, sign: str) -> None:
        super().__init__(f"the archive {url} seems to be unmounted, emptied or replaced: {sign}")


class AbsentError(StoreError):
    """The archive's directory has existed, and must not be created again."""

    def __init__(self, path: str) -> None:
        super().__init__(
            f"the archive directory {path} does not exist, although this member has used it; mount its volume, or "
            "create the directory if the archive is lost"
        )


class OverdueError(StoreError):
    """An operation is still running after a long time."""


class DamagedError(ArchiveError):
    """An object is missing, or its content is wrong."""

    def __init__(self, name: str, problem: str) -> None:
        super().__init__(f"object {name} {problem}")
        self.name = name


class MissingError(DamagedError):
    """An object does not exist."""

    def __init__(self, name: str) -> None:
        super().__init__(name, "is missing")


class IdentityError(ArchiveError):
    """No secret key fits an object."""


class RefusedError(ArchiveError):
    """The agent must not write to this archive, and a retry would not change that."""
