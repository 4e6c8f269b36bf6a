"""Runs shell commands in the sandbox."""

import subprocess


def sh(script: str) -> str:
    """Run a script, and return its stdout. If it fails or hangs, report the logs of all containers."""
    command = ["timeout", "300", "bash", "-eo", "pipefail", "-c", script]
    done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False)
    logs = "podman ps -a; podman ps -aq | xargs -rn1 podman logs --names --tail=15"
    assert done.returncode == 0, f"{script}\n{done.stdout[-3000:]}{done.stderr[-3000:]}\n{subprocess.getoutput(logs)}"
    return done.stdout.strip()
