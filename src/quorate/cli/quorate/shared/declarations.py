"""Flags and help texts that several declarations use."""

from __future__ import annotations

from quorate.cli.framework.flags import number, switch, text

REPORTS_HELP = "It needs Quorate members, and the root role if authentication is enabled."
URL_HELP = """\
URL is a directory, s3://BUCKET/PREFIX, gs://BUCKET/PREFIX or az://CONTAINER/PREFIX. Credentials come from the \
provider's environment variables, such as AWS_ACCESS_KEY_ID, or from NAME=value lines in ?credentials-file=PATH. \
For an S3-compatible server, add ?endpoint=URL."""

IDENTITY_FLAG = text("identity", "file with the secret key of an encrypted archive")
HISTORY_FLAG = text("history", "name or number of the archive's history to use, if there are several")
WORK_DIR_FLAG = text("work-dir", "directory for temporary files (default: $TMPDIR, or /var/tmp)")
PLAN_FLAGS = (switch("dry-run", "only show the plan"), switch("yes", "do not ask for confirmation"), WORK_DIR_FLAG)
TO_FLAG = text("to", 'time to go back to, such as "10 minutes ago", 14:05:30 or 2026-12-21T14:05:30Z')
REVISION_FLAG = number("revision", "revision to go back to")
BEFORE_DELETE_FLAG = text("before-delete", "go back to just before this key was last deleted")
