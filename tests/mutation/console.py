"""Mutations that bring back fixed bugs of the web console."""

from typing import Final

from tests.mutation.fault import Edit, Fault, Suite, one_edit

CONSOLE: Final = (
    one_edit(
        "console-undoes-after-restore",
        "The console's undo writes keys into a cluster that was restored from a backup after the deletion.",
        Suite("tests/e2e/console/test_undo.py::test_undo_is_refused_after_the_cluster_was_restored_or_replaced"),
        "console/api.py",
        "if not await what.past.still_holds(session.client):",
        "if False:",
    ),
    one_edit(
        "console-deletes-unseen-keys",
        "The console deletes a whole prefix, although its preview showed only the keys that the user could read.",
        Suite("tests/e2e/console/test_permissions.py::test_deletion_removes_only_the_previewed_keys"),
        "console/api.py",
        'ranges = [(unquote_to_bytes(start), unquote_to_bytes(end)) for start, end in params["ranges"]]',
        'ranges = [span(unquote_to_bytes(params["key"]), None, True)]',
    ),
    one_edit(
        "console-ignores-revocation",
        "The console's Space page shows key names and sizes to a user whose read permission was revoked.",
        Suite("tests/e2e/console/test_permissions.py::test_space_report_is_denied_after_read_permission_is_revoked"),
        "console/api.py",
        "if scan.done and scan.problem is None:",
        "if False:",
    ),
    Fault(
        "console-shows-latin1-secret",
        "Masking fails for a password that is not valid UTF-8, and the console shows it in the error message.",
        Suite("tests/e2e/console/test_redact.py::test_secrets_in_other_encodings_are_hidden"),
        (
            Edit("ops/keys/redact.py", 'str(value).encode(errors="surrogateescape")', "str(value).encode()"),
            Edit("ops/keys/rendering.py", "{type(error).__name__}", "{error!r}"),
        ),
    ),
)
