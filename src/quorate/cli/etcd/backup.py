"""Checks the --backup-* settings, and runs --backup-restore-if-empty before the member starts.

A wrong setting stops only a member without data. A member with data logs a warning. Its agent gets the same settings,
so it fails and is restarted, which the metrics show. A wrong setting is never replaced by its default, because that
could mean plaintext backups or a shorter retention.
"""

import os
import re
from typing import Final

from quorate.cli.etcd.values import SettingError, Values
from quorate.interfaces import Log
from quorate.membership.member import parse_initial_cluster
from quorate.runtime.settings import MemberSettings, has_identity_without_recipient, member_has_data

_DEPENDENT: Final = (
    "backup-recipient", "backup-keep", "backup-work-dir", "backup-restore-if-empty", "backup-identity",
)  # fmt: skip
_ENCRYPTION: Final = re.compile(r"backup.*(rec[ei]+p|encrypt)", re.IGNORECASE)
_CALLER: Final = "etcdmain/config.go"


def check_backup(values: Values, settings: MemberSettings, log: Log) -> None:
    """Check the backup settings without accessing the store, and normalize the recipients. Raises SettingError."""
    for check in (_check_agent, _check_restore) if settings.backup_url else (_check_unused,):
        try:
            check(values, settings)
        except SettingError as error:
            if not member_has_data(settings):
                raise
            effect = "backs up nothing until it is fixed" if check is _check_agent else "ignores it"
            log.warn(
                _CALLER, f"invalid backup setting; the member has data, so it starts and {effect}", error=str(error)
            )
    if settings.backup_restore_if_empty and settings.backup_recipients and not settings.backup_identity:
        log.warn(_CALLER, "--backup-restore-if-empty cannot restore an encrypted archive without --backup-identity")
    if has_identity_without_recipient(settings):
        log.warn(_CALLER, "--backup-identity does not encrypt backups; set --backup-recipient to its public key")


def _check_unused(values: Values, _: MemberSettings) -> None:
    for name in _DEPENDENT:
        if name in values.changed and values.value(name):
            raise SettingError(f"--{name} requires --backup-url; without it, nothing is backed up")


def _check_encryption(values: Values, settings: MemberSettings) -> None:
    """If encryption seems to be intended by a wrong setting, set an invalid recipient, which the agent refuses."""
    if any(settings.backup_recipients):
        return
    ignored = [*values.ignored, *[name for name, value in os.environ.items() if name.startswith("ETCD_") and value]]
    settings.backup_recipients = ["see the warning at the member's start"]
    if meant := next(filter(_ENCRYPTION.search, ignored), ""):
        raise SettingError(
            f"the setting {meant.removeprefix('unknown key ').partition(':')[0]} is not used, so backups would not be "
            "encrypted; set backup-recipient (with --config-file, only in that file), or remove it"
        )
    if settings.backup_identity:  # it may have been mistaken for the recipient
        _check_identity(settings)
    # Other empty variables count as unset. Only the agent can tell whether an empty recipient would create an archive.
    is_empty = "backup-recipient" in values.changed or ("ETCD_BACKUP_RECIPIENT" in os.environ and not values.from_file)
    settings.backup_recipients = [""] if is_empty else []


def _check_identity(settings: MemberSettings) -> None:
    if "AGE-SECRET-KEY-" in settings.backup_identity.upper():
        raise SettingError("--backup-identity must be the path of a file, not the secret key itself")
    if settings.backup_identity and not settings.backup_restore_if_empty:
        raise SettingError("--backup-identity is used only by --backup-restore-if-empty; backups need no secret key")


def _check_restore(_: Values, settings: MemberSettings) -> None:
    _check_identity(settings)
    if settings.backup_restore_if_empty and not settings.auto_membership:
        _check_alone(settings)


def _check_agent(values: Values, settings: MemberSettings) -> None:
    from quorate.ops.backup.codec import parse_recipients, wants_plaintext
    from quorate.ops.backup.errors import ArchiveError
    from quorate.ops.backup.policy import parse_policy
    from quorate.ops.backup.scratch import Scratch
    from quorate.ops.backup.store import open_store

    _check_encryption(values, settings)  # first, because the other problems can pass while the member runs
    name = "backup-recipient"
    try:
        settings.backup_plaintext = wants_plaintext(settings.backup_recipients)
        settings.backup_recipients = parse_recipients(settings.backup_recipients)
        name = "backup-keep"
        if settings.backup_keep:
            parse_policy(settings.backup_keep)
        name = "backup-work-dir"
        Scratch(settings.backup_work_dir).file().close()
        name = "backup-url"
        open_store(settings.backup_url)
    except ArchiveError as error:
        advice = "; set this flag to a writable directory that exists" if name == "backup-work-dir" else ""
        raise SettingError(f"--{name}: {error}{advice}") from None


def _check_alone(settings: MemberSettings) -> None:
    """Members that restored themselves independently would not form one cluster."""
    if settings.registry is not None or settings.srv_domain or not settings.initial_cluster:
        problem = "this member uses discovery"
    elif not settings.new_cluster:
        problem = "--initial-cluster-state is existing"
    else:
        try:
            count = len(parse_initial_cluster(settings.initial_cluster))
        except ValueError as error:
            raise SettingError(f"error setting up initial cluster: {error}") from None
        if count == 1:
            return
        problem = f"--initial-cluster has {count} members"
    raise SettingError(
        f"--backup-restore-if-empty is only for a cluster of one member, and {problem}; "
        "set --auto-membership, replace a lost member with `etcdctl member add`, "
        "or restore all members with `quorate restore`"
    )


def restore_if_empty(settings: MemberSettings, log: Log) -> bool:
    """Restore the member if it has no data. Return whether it may start; if not, the reason has been logged."""
    from quorate.runtime.backup import CALLER
    from quorate.runtime.child import relay
    from quorate.runtime.disk import OsDisk
    from quorate.runtime.startup.archive import read_result, spawn_restore
    from quorate.server.boot.dirs import STAGING
    from quorate.storage.wal import has_segments

    server, has_data = settings.server, member_has_data(settings)
    try:
        has_wal = has_segments(OsDisk(), server.wal_dir)
        was_interrupted = any(os.path.exists(f"{path}/{STAGING}") for path in (server.data_dir, server.snap_dir))
        if (has_wal or settings.auto_membership) and not was_interrupted:
            return True
        # Automatic membership decides later which member restores.
        task = "clean" if has_data or settings.auto_membership else "restore"
        process, stdin = spawn_restore(settings, task, settings.peer_urls(), settings.initial_cluster_token)
    except OSError as error:
        log.error(CALLER, "failed to restore from the archive", error=str(error))  # noqa: TRY400
        return has_data
    with process, stdin:
        error_text = read_result(process, lambda line: relay(log, CALLER, "backup", line)).error
    if error_text and not has_data:
        log.error(CALLER, "the member has no data and was not restored; refusing to start", error=error_text)
    return not error_text or has_data
