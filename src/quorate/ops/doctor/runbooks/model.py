"""The structure of a runbook, and the markup of its steps.

Steps are written as one block of text. A line that starts with "- " begins a step, and a line that starts with "$ " is
a shell command of that step. After a command that ends with a backslash, the next line continues the command. So does a
line that starts with "> ", which keeps its indentation. Any other line continues the step's text. Backticks mark code.
"""

from typing import NamedTuple

CONVENTIONS = (
    "The commands assume members `etcd1` to `etcd3`, the systemd unit and user `etcd`, the data directory "
    "`/var/lib/etcd`, settings in `/etc/etcd/etcd.conf`, and metrics at `127.0.0.1:2381`. Adapt them to your cluster. "
    "Set `ETCDCTL_ENDPOINTS` to one running member, and for TLS set `ETCDCTL_CACERT`, `ETCDCTL_CERT` and "
    "`ETCDCTL_KEY`. `VOTER_URLS` stands for the client URLs of all voters, separated by commas. "
    "To stop a Kubernetes static pod, move its manifest out of `/etc/kubernetes/manifests`."
)


class Step(NamedTuple):
    """An instruction, and the shell commands that carry it out."""

    text: str
    commands: list[str]


class Procedure(NamedTuple):
    """A sequence of steps that several runbooks share."""

    title: str
    steps: list[Step]


class Runbook(NamedTuple):
    """What one check means and what to do about it."""

    summary: str
    meaning: str  # includes the threshold and the severity
    impact: str
    confirm: list[Step]
    fix: list[Step]
    procedures: tuple[Procedure, ...]  # every procedure that `fix` refers to, directly or not


def runbook(
    summary: str, *, meaning: str, impact: str, confirm: str, fix: str, procedures: tuple[Procedure, ...] = ()
) -> Runbook:
    """Build a runbook from blocks of text. `confirm` and `fix` use the markup for steps."""
    meaning, impact = " ".join(meaning.split()), " ".join(impact.split())
    return Runbook(summary, meaning, impact, parse_steps(confirm), parse_steps(fix), procedures)


def parse_steps(block: str) -> list[Step]:
    steps: list[Step] = []
    for line in map(str.strip, block.strip().splitlines()):
        if line.startswith("- "):
            steps.append(Step(line[2:], []))
            continue
        text, commands = steps[-1]
        if line.startswith("$ "):
            commands.append(line[2:])
        elif line.startswith("> "):
            commands[-1] += f"\n{line[2:]}"
        elif commands:
            assert commands[-1].endswith("\\"), f"text after a command: {line}"
            commands[-1] += f"\n    {line}"
        else:
            steps[-1] = Step(f"{text} {line}", commands)
    return steps
