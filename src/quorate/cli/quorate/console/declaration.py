"""The declaration of `quorate console`."""

from __future__ import annotations

from quorate.cli.framework.command import Command
from quorate.cli.framework.flags import switch, text

CONSOLE = Command(
    "console",
    "Open a web console for the cluster",
    "console.command:run",
    [
        text("backup-url", "archive to show on the Backups page (a directory, s3://, gs:// or az://)"),
        text("listen", "host:port to listen on; port 0 picks a free port", "127.0.0.1:0"),
        switch("no-browser", "print the sign-in URL without opening a browser"),
        switch("write", "allow changes from the browser"),
    ],
    long="Serve a web console that shows the cluster's health, keys, space, members and users, and open it in a "
    "browser. The console is read-only unless you give --write. Press Ctrl-C to stop it.\n\n"
    "Each printed URL signs in one browser. When it has been used, a new URL is printed.",
    example="""\
# Browse the cluster
quorate console

# On a remote machine: use a fixed port, to forward it with ssh -L
quorate console --listen=127.0.0.1:8080 --no-browser""",
)
