"""Mutations that revert fixes of etcd, etcdctl, etcdutl and quorate, and of the code that exports and imports keys."""

from typing import Final

from tests.mutation.fault import Fault, Suite, one_edit

COMMANDS: Final[tuple[Fault, ...]] = (
    one_edit(
        "mirror-drops-prefix",
        "With --rev, etcdctl make-mirror drops the prefix, and overwrites unrelated keys in the destination.",
        Suite("tests/compat/etcdctl/test_mirror.py::test_only_the_renamed_keys_change[--prefix=app/-app/-True]"),
        "cli/etcdctl/mirror.py",
        'b"" if no_prefix else prefix or source.prefix',
        'prefix if no_prefix or context.number("rev") > 1 else prefix or source.prefix',
    ),
    one_edit(
        "lost-lock-exits-zero",
        "etcdctl lock exits with status 0 although its command ran without the lock.",
        Suite("tests/compat/etcdctl/test_lock_loss.py::test_loss_is_reported_at_once_and_the_command_finishes[0-1]"),
        "cli/etcdctl/lock.py",
        '    if reason:\n        raise ExitError(ERROR, "the lock was lost before',
        '    if False:\n        raise ExitError(ERROR, "the lock was lost before',
    ),
    one_edit(
        "compressed-backup-corrupt",
        "etcdutl reports an intact snapshot as corrupt, and does not restore it, if the file is compressed.",
        Suite("tests/compat/etcdutl/test_input.py::test_every_command_reads_a_compressed_snapshot[gzip]"),
        "cli/etcdutl/context.py",
        "return SnapshotDisk(self.args[0], self._lock_timeout_s())",
        "return self.disk",
    ),
    one_edit(
        "earlier-gates-dropped",
        "A second --feature-gates silently drops the gates of the first, such as the corruption check.",
        Suite("tests/compat/etcd/test_goflag.py::test_go_flag_syntax_is_accepted"),
        "cli/etcd/flags.py",
        '    "gates": _repeat_gates,\n',
        "",
    ),
    one_edit(
        "plaintext-backup-restored",
        "An empty member whose backups are encrypted restores a newer plaintext backup, which is another cluster's.",
        Suite(
            "tests/e2e/backup/test_plaintext.py"
            "::test_plaintext_after_encryption_is_refused_only_by_a_member_that_encrypts"
        ),
        "ops/backup/self_restore.py",
        "    if encrypts:\n",
        "    if False:\n",
    ),
    one_edit(
        "rehearsal-stops-cluster",
        "quorate recover accepts a copy of a running cluster's member, and the recovered member stops that cluster.",
        Suite(
            "tests/e2e/cluster/test_recover_running.py::test_any_registered_peer_url_is_refused_unless_forced[quorate]"
        ),
        "cli/quorate/recover/command.py",
        "check_running(context, plan, options.peer_urls)",
        '"", False',
    ),
    one_edit(
        "revert-on-other-cluster",
        "The command that reverts an import deletes the original keys if it runs against the source cluster.",
        Suite("tests/e2e/backup/test_import.py::test_revert_command_does_not_act_on_another_cluster[quorate]"),
        "cli/quorate/shared/plans.py",
        ', ("cluster-id", f"{plan.cluster_id:x}")]',
        "]",
    ),
    one_edit(
        "export-with-trailing-spaces",
        "An export ends lines with the spaces of a value, so the value changes when an editor strips them.",
        Suite("tests/e2e/ops/test_export_maps.py::test_values_survive_an_editor_that_strips_trailing_whitespace"),
        "ops/keys/map_writer.py",
        r"|[ \t]$",
        "",
    ),
    one_edit(
        "nospace-write-not-counted",
        "Import and undo do not count the write that crosses the quota, although the member has applied it.",
        Suite(
            "tests/e2e/backup/test_import.py::test_write_that_fails_with_nospace_counts_if_it_was_applied[quorate-True]"
        ),
        "ops/keys/writer.py",
        "if it was applied\n                await self._still_valid(client, batch)\n",
        "if it was applied\n",
    ),
)
