"""Reads the keys of an archive's replayed state."""

from quorate.ops.backup.database import live_records, selected
from quorate.ops.backup.replay import State


def key_values(state: State) -> list[bytes]:
    """Return the encoded mvccpb.KeyValue of each key that exists at the state's point, in the order of revisions."""
    live = live_records(state.records("Indexing"), state.revision, state.archive.scratch)
    batches = selected(state.records("Reading keys"), live, rest=b"\0")
    return [record for _, records in batches for record in records if record]  # a bumped revision has an empty record
