"""Tells damage to a member's own files from other fatal errors, and names the next step.

The log, `etcdutl verify` and `quorate doctor` all give this advice.
"""

import shlex

from quorate.errors import LocalDamageError


def is_damage(error: BaseException) -> bool:
    """Return whether an error proves that this member's files are damaged. An operating system error never does."""
    return isinstance(error, LocalDamageError)


def recover_command(data_dir: str, wal_dir: str) -> str:
    """Return the command that recovers a directory. `wal_dir` is "" unless the member has --wal-dir."""
    words = ["quorate", "recover", f"--data-dir={data_dir}", *([f"--wal-dir={wal_dir}"] if wal_dir else [])]
    return shlex.join(words)


def advice(data_dir: str, wal_dir: str) -> str:
    """Return what to do about damaged files."""
    return (
        "if the cluster has quorum without this member, replace it (`quorate member replace`); otherwise recover from "
        "all survivors (`quorate doctor --explain members-down`), because another may have later writes; if this is "
        f"the only one, `{recover_command(data_dir, wal_dir)}` saves what its files still hold"
    )
