"""Checks the --backup-* settings, and runs --backup-restore-if-empty before the member starts."""

from __future__ import annotations

import os
import re
from typing import Final

from quorate.cli.etcd.values import SettingError, Values
from quorate.interfaces import Log
from quorate.membership.member import parse_initial_cluster
from quorate.runtime.settings import MemberSettings

STAGING: Final = "self-restore.tmp"
"""The directory in the data directory in which a member builds its restored `member` directory."""

_DEPENDENT: Final = (
    "backup-recipient", "backup-keep", "backup-work-dir", "backup-restore-if-empty", "backup-identity",
)  # fmt: skip
_ENCRYPTION: Final = re.compile(r"backup.*(rec[ei]+p|encrypt)", re.IGNORECASE)
_CALLER: Final = "etcdmain/config.go"


def check_backup(values: Values, settings: MemberSettings, log: Log) -> None:
    """Check the backup settings without accessing the store, and normalize the recipients. Raises SettingError."""
    if not settings.backup_url:
        for name in _DEPENDENT:
            if name in values.changed and values.value(name):
                raise SettingError(f"--{name} requires --backup-url; without it, nothing is backed up")
        return
    _check_agent(settings, "backup-recipient" in values.changed)
    ignored = [*values.ignored, *[name for name, value in os.environ.items() if name.startswith("ETCD_") and value]]
    if not settings.backup_recipients and (meant := next(filter(_ENCRYPTION.search, ignored), "")):
        raise SettingError(
            f"the setting {meant.removeprefix('unknown key ').partition(':')[0]} is not used, so backups would not be "
            "encrypted; set backup-recipient (with --config-file, only in that file), or remove it"
        )
    if "AGE-SECRET-KEY-" in settings.backup_identity.upper():
        raise SettingError("--backup-identity must be the path of a file, not the secret key itself")
    if settings.backup_restore_if_empty:
        if not settings.auto_membership:
            _check_alone(settings)
        if settings.backup_recipients and not settings.backup_identity:
            log.warn(_CALLER, "--backup-restore-if-empty cannot restore an encrypted archive without --backup-identity")
    elif settings.backup_identity:
        raise SettingError("--backup-identity is used only by --backup-restore-if-empty; backups need no secret key")


def _check_agent(settings: MemberSettings, has_recipient: bool) -> None:
    from quorate.ops.backup.agent.agent import check_settings
    from quorate.ops.backup.agent.settings import AgentSettings
    from quorate.ops.backup.codec import parse_recipients
    from quorate.ops.backup.errors import ArchiveError
    from quorate.ops.backup.policy import parse_policy
    from quorate.ops.backup.scratch import Scratch

    name = "backup-recipient"
    try:
        # An empty recipient, as from an unset variable, must not mean plaintext.
        settings.backup_recipients = parse_recipients(settings.backup_recipients or [""] * has_recipient)
        name = "backup-keep"
        if settings.backup_keep:
            parse_policy(settings.backup_keep)
        name = "backup-work-dir"
        Scratch(settings.backup_work_dir).file().close()
        name = "backup-url"
        check_settings(AgentSettings(settings.backup_url, work_dir=settings.backup_work_dir))
    except ArchiveError as error:
        raise SettingError(f"--{name}: {error}") from None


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
    from quorate.runtime.backup import CALLER, relay
    from quorate.runtime.disk import OsDisk
    from quorate.runtime.startup.archive import spawn_restore
    from quorate.storage.wal import has_segments

    server = settings.server
    try:
        has_wal = has_segments(OsDisk(), server.wal_dir)
        if (has_wal or settings.auto_membership) and not os.path.exists(f"{server.data_dir}/{STAGING}"):
            return True
        task = "clean" if settings.auto_membership else "restore"  # automatic membership decides later who restores
        process, stdin = spawn_restore(settings, task, settings.peer_urls(), settings.initial_cluster_token)
    except OSError as error:
        log.error(CALLER, "failed to restore from the archive", error=str(error))  # noqa: TRY400
        return False
    with process, stdin:
        for line in process.stdout or ():
            relay(log, line)
        if status := process.wait():
            log.error(CALLER, "the member has no data and was not restored; refusing to start", status=status)
    return status == 0
