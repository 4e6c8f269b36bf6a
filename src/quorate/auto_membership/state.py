"""What automatic membership remembers across restarts. The file is in `member`, where upstream etcd ignores it."""

from __future__ import annotations

from contextlib import closing
from dataclasses import dataclass, field

from quorate.auto_membership.report import decode, encode
from quorate.base.start_error import StartError
from quorate.interfaces import Disk
from quorate.membership.member import Member
from quorate.server.boot.dirs import MEMBERSHIP_STATE, make_path_durable


@dataclass
class State:
    """The contents of the file."""

    member_id: int = 0
    """The ID that an empty member will have. It is erased before Raft runs, so that a lost WAL cannot reuse it."""

    cluster_id: int = 0
    members: list[Member] = field(default_factory=list)
    """The members of the first start, once it is decided. An interrupted first start continues with them."""

    founding: bool = False
    force_flag_seen: bool = False
    """Whether the previous start had --force-new-cluster."""

    removed: bool = False
    replacing: int = 0
    """The ID that this member has asked the leader to remove, because its files are damaged."""

    peer_urls: list[str] = field(default_factory=list)
    """The URLs that this member advertised when its entry in the member list was last known to be right."""

    initial_cluster: str = ""
    """For each member, the latest entry of --initial-cluster that has matched the member list."""

    outdated: list[Member] = field(default_factory=list)
    """The entries of the member list whose URLs must not be dialed, because a majority has moved."""

    @property
    def is_decided(self) -> bool:
        """Whether a first start is decided but not finished. After that, `members` only provides peers to dial."""
        return bool(self.member_id and self.members)


def load_state(disk: Disk, data_dir: str) -> State:
    """Return the stored state, or the default if there is none. Raises StartError or OSError."""
    path = f"{data_dir}/member/{MEMBERSHIP_STATE}"
    try:
        return decode(State, disk.read(path)) if disk.exists(path) else State()
    except ValueError as error:
        raise StartError(f"{path} is damaged ({error}); remove that file, which holds no keys") from None


def save_state(disk: Disk, data_dir: str, state: State) -> None:
    """Replace the stored state atomically and durably. Raises OSError."""
    path = f"{data_dir}/member/{MEMBERSHIP_STATE}"
    disk.make_dirs(f"{data_dir}/member")
    with closing(disk.open(f"{path}.tmp", create=True)) as file:
        file.truncate(0)
        file.write_at(encode(state), 0)
        file.sync()
    disk.rename(f"{path}.tmp", path)
    make_path_durable(disk, path)
