"""The declaration of `quorate import`."""

from __future__ import annotations

from quorate.cli.framework.command import Command
from quorate.cli.framework.flags import switch, text
from quorate.cli.quorate.shared.declarations import PLAN_FLAGS

IMPORT = Command(
    "import [options] <file>",
    'Load the keys that "etcdctl get -w json" has written',
    "import_.command:run",
    [
        text("source-prefix", "import only the file's keys with this prefix"),
        text("dest-prefix", "replace --source-prefix with this prefix"),
        switch("allow-partial", "accept a file that --limit has cut short"),
        switch("allow-empty-values", "accept a file without any value, as from --keys-only"),
        *PLAN_FLAGS,
    ],
    long='Create and overwrite keys from the output of "etcdctl get --prefix -w json", or from a download of the '
    'console. The file may have up to 64 MiB; "-" is standard input. The command checks the whole file, shows its plan '
    "and asks first. It deletes nothing, and skips keys that have a lease in the file or in the cluster. It also skips "
    "keys that change after the plan was made, and then exits with status 1. It is safe to interrupt and to run again, "
    "and it prints the command that reverts it.",
    example="""\
# Copy a prefix to another cluster
etcdctl --endpoints=source:2379 get --prefix /app/ -w json > app.json
quorate import app.json --endpoints=destination:2379

# Load the same keys under another prefix
quorate import app.json --source-prefix=/app/ --dest-prefix=/test/app/""",
)
