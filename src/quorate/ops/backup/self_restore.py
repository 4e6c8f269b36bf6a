"""The child process that restores a member without data (--backup-restore-if-empty), or looks for its backups.

It reads its settings from stdin, logs through the member, and ends with a `Result`. It builds the data in a staging
directory, and moves it into place last: see `restore_staging`.
"""

import fcntl
import json
import os
import signal
import sys
import threading
import time
from contextlib import suppress
from functools import partial
from typing import Final

from quorate.base import child_bugs
from quorate.base.fsync import sync_dir
from quorate.base.start_error import StartError
from quorate.base.units import human_bytes
from quorate.errors import CorruptError
from quorate.ops.backup.agent.settings import CALLER
from quorate.ops.backup.agent.sidecar import MemberLog, send
from quorate.ops.backup.archive import Archive
from quorate.ops.backup.catalog import ArchiveHistory, history_names, is_written, load_history
from quorate.ops.backup.codec import read_identities
from quorate.ops.backup.errors import ArchiveError
from quorate.ops.backup.objects import ENCRYPTED, SECOND_US, show_time
from quorate.ops.backup.records import address_of
from quorate.ops.backup.restore import Restored, restore_member
from quorate.ops.backup.restore_staging import Staging, clean_up, has_files
from quorate.ops.backup.scratch import Scratch
from quorate.ops.backup.store import DirectoryStore, Store, open_store
from quorate.ops.backup.succession import certain_history, doubts, latest, manual_restore_advice
from quorate.ops.backup.target import Target
from quorate.ops.offline.files import BackupError
from quorate.ops.offline.restore import RestoreOptions
from quorate.runtime.disk import OsDisk
from quorate.runtime.file_metrics import AUTO_RESTORED
from quorate.runtime.resolve import resolve_host
from quorate.runtime.startup.archive import Result
from quorate.server.boot.dirs import RESTORING
from quorate.storage.wal import has_segments

PROGRESS_S: Final = 5.0
_LOG: Final = MemberLog()


class _Progress:
    """Logs the current stage every few seconds."""

    def __init__(self) -> None:
        self._next_s = time.monotonic() + PROGRESS_S

    def __call__(self, stage: str, done: int, total: int) -> None:
        if time.monotonic() >= self._next_s:
            self._next_s = time.monotonic() + PROGRESS_S
            _LOG.info(CALLER, "restoring", stage=stage, done=human_bytes(done), total=human_bytes(total))


def _histories(store: Store) -> list[ArchiveHistory]:
    if isinstance(store, DirectoryStore) and not os.path.isdir(store.url):
        raise ArchiveError(
            f"the archive directory {store.url} does not exist; mount its volume, or create it for a new cluster"
        )
    return [load_history(store, name) for name in history_names(store)]


def _newest(store: Store) -> str:
    """Return the position of the newest backup, in a form that sorts by age, or "" if there is none."""
    if not (histories := _histories(store)):
        return ""
    last = latest(histories)
    _LOG.info(CALLER, "the archive holds a backup", archive=store.url, history=last.name, revision=last.head.revision)
    return f"{last.head.revision:020}/{last.name}"  # every restore raises the revision


def _refuse_plaintext_after_encryption(url: str, histories: list[ArchiveHistory], last: ArchiveHistory) -> None:
    """An agent does not continue an encrypted archive in plaintext, so such a backup is probably another cluster's."""
    newest = [each.name for each in last.snapshots[-1:]]
    if last.head.snapshot and not last.head.recipients:  # a copy with the same cluster ID lands in the same history
        newest.append(last.head.snapshot)
    encrypted = [each for each in histories if any(one.name.endswith(ENCRYPTED) for one in each.snapshots)]
    if encrypted and not all(name.endswith(ENCRYPTED) for name in newest):
        raise ArchiveError(
            f"the newest backup, in the history {last.name}, is not encrypted, although this member has "
            f"--backup-recipient and the history {latest(encrypted).name} has encrypted backups. It may be another "
            f"cluster's. {manual_restore_advice(url)}"
        )


def restore_if_empty(
    store: Store, identity: str, work_dir: str, options: RestoreOptions, address: str, *, encrypts: bool
) -> None:
    """Create the member's directory, unless it has data or the archive is new. The caller holds the lock."""
    paths = options.paths
    clean_up(paths)
    if has_segments(OsDisk(), paths.wal) or os.path.exists(f"{options.data_dir}/{RESTORING}"):
        return  # the member starts, or explains what is wrong with its files
    histories = _histories(store)
    if not histories:
        _LOG.info(CALLER, "the archive has no backups; starting a new cluster", archive=store.url)
        return
    if has_files(paths.member):
        raise ArchiveError(f"{paths.member} has files, but {paths.wal} has no WAL; check --wal-dir, or move them aside")
    last = certain_history(histories, address)
    if encrypts:
        _refuse_plaintext_after_encryption(store.url, histories, last)
    if last.head.snapshot.endswith(ENCRYPTED) and not identity:
        raise ArchiveError(f"the archive {store.url} is encrypted; set --backup-identity to the file with its key")
    _LOG.info(CALLER, "the member has no data; restoring it from the archive", archive=store.url)
    identities = read_identities(identity) if identity else []
    staging = Staging(paths)
    archive = Archive(store, identities, Scratch(work_dir or staging.parent), _Progress())
    try:
        staged = staging.begin(options)
        restored = restore_member(archive, Target(history=last.name), OsDisk(), staged)
        if restored.damaged:
            raise ArchiveError(f"{restored.damaged[0]}; `quorate restore` can restore without it")
        if is_written(last):
            raise ArchiveError(
                f"a running cluster is writing to the archive {store.url}; if this member belongs to that cluster, "
                "remove --backup-restore-if-empty and replace the member with `etcdctl member add`. For a copy of "
                "that cluster, use `quorate restore` and another --backup-url"
            )
        _record_restore(staged.paths.member, restored)
        staging.commit(staged.paths.member)
    finally:
        clean_up(paths)
    restored.warnings.extend(doubts(histories, last))
    _log_result(restored)


def _record_restore(member_dir: str, restored: Restored) -> None:
    """Leave the file from which the member's metrics report this restore, also after a restart."""
    with open(f"{member_dir}/{AUTO_RESTORED}", "wb", opener=partial(os.open, mode=0o600)) as file:
        file.write(b"%d %d\n" % (time.time(), restored.time_us // SECOND_US))
        file.flush()
        os.fsync(file.fileno())
    sync_dir(member_dir)


def _log_result(restored: Restored) -> None:
    for text in restored.warnings:
        _LOG.warn(CALLER, "the restore may not be exact", reason=text)
    _LOG.info(
        CALLER,
        "restored the member from the archive",
        history=restored.history,
        revision=restored.revision,
        time=show_time(restored.time_us),
        keys=restored.keys,
        leases=restored.leases,
        new_revision=restored.revision + restored.bump,
        cluster_id=f"{restored.cluster_id:x}",
    )


def _exit_with_member() -> None:
    with suppress(OSError):
        os.read(0, 1)
    os._exit(1)


def main() -> None:
    """Run the task that stdin describes."""
    child_bugs.install("backup")
    signal.signal(signal.SIGINT, signal.SIG_DFL)
    config = json.loads(sys.stdin.buffer.readline())
    threading.Thread(target=_exit_with_member, daemon=True).start()
    options = RestoreOptions("", **config["options"], resolve=resolve_host)
    result = Result()
    try:
        os.makedirs(options.data_dir, 0o700, exist_ok=True)
        with suppress(OSError):  # some network file systems cannot lock a directory
            fcntl.flock(os.open(options.data_dir, os.O_RDONLY), fcntl.LOCK_EX)
        if config["task"] == "clean":
            clean_up(options.paths)
        elif config["task"] == "find":
            result = Result(backup=_newest(open_store(config["url"])))
        else:
            address = address_of(options.peer_urls, config["client_urls"])
            store, encrypts = open_store(config["url"]), config["encrypts"]
            restore_if_empty(store, config["identity"], config["work_dir"], options, address, encrypts=encrypts)
    except (ArchiveError, BackupError, CorruptError, OSError, StartError) as error:
        verb = "read" if config["task"] == "find" else "restore from"
        _LOG.error(CALLER, f"failed to {verb} the archive", error=str(error))
        result = Result(error=str(error) or type(error).__name__)
    send({"result": result._asdict()})
    os._exit(int(bool(result.error)))


if __name__ == "__main__":
    main()
