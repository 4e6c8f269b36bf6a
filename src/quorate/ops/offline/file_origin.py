"""What a member that was restored from a snapshot file records in `member/restored-from`, for its backup agent.

The first line of that file names a history if the member was restored from an archive. `_HEADING` is no such name.
"""

import json
from contextlib import suppress
from dataclasses import asdict, dataclass
from typing import Final

from quorate.membership.member import parse_member_json
from quorate.ops.offline.files import leaves
from quorate.storage.bolt.tx import ReadTx
from quorate.storage.schema import MEMBERS

DEFAULT_PEER_URL: Final = "http://localhost:2380"
"""The peer URL of a member that was restored without member flags."""

_HEADING: Final = "a snapshot file\n"


@dataclass(frozen=True)
class FileOrigin:
    """Where a snapshot was taken, and which cluster was made of it."""

    urls: list[tuple[list[str], list[str]]]  # the peer URLs and the client URLs of each member in the snapshot
    cluster_id: int  # of the restored cluster
    ids_from_file: bool  # only a restore of the same file gets that ID

    def text(self) -> str:
        """Return the file's content."""
        return _HEADING + json.dumps(asdict(self))


def parse_file_origin(text: str) -> FileOrigin | None:
    """Return None if the member was not restored from a file, or if the text is corrupt."""
    if text.startswith(_HEADING):
        with suppress(ValueError, TypeError, KeyError):
            fields = json.loads(text.removeprefix(_HEADING))
            urls = [(list(map(str, peer)), list(map(str, client))) for peer, client in fields["urls"]]
            return FileOrigin(urls, fields["cluster_id"], fields["ids_from_file"])
    return None


def member_urls(tx: ReadTx) -> list[tuple[list[str], list[str]]]:
    """Return the URLs of a snapshot's members. A restore replaces the members, so it does without a corrupt one."""
    found = []
    for scan in leaves(tx.bucket(MEMBERS)):
        for value in scan.values:
            with suppress(ValueError):
                member = parse_member_json(value)[0]
                found.append((member.peer_urls, member.client_urls))
    return found
