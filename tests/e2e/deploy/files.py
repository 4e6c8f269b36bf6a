"""Read the files in deploy/ as commands and environments that can be started on loopback addresses."""

from __future__ import annotations

import json
import os
import re
import shlex
import subprocess
import sys
from pathlib import Path
from typing import Any

import yaml

from tests.support.oracle import ROOT, free_port

DEPLOY = ROOT / "deploy"


def environment_file(path: Path) -> dict[str, str]:
    """Read an EnvironmentFile as systemd does: NAME=value, quoted or not, # begins a comment."""
    found = {}
    for line in path.read_text().splitlines():
        if line.strip() and not line.lstrip().startswith(("#", ";")):
            name, _, value = line.partition("=")
            (found[name.strip()],) = shlex.split(value) or [""]
    return found


def unit_settings(host: str) -> dict[str, str]:
    """Return the environment that the unit gives to a member on a machine of this name."""
    text = (DEPLOY / "systemd" / "etcd.service").read_text().replace("%H", host)
    own = re.findall(r"^Environment=(\w+)=(.*)$", text, re.MULTILINE)
    return dict(own) | environment_file(DEPLOY / "systemd" / "etcd.conf")


def services() -> dict[str, dict[str, Any]]:
    """Return the services of the compose file."""
    found: dict[str, dict[str, Any]] = yaml.safe_load((DEPLOY / "compose" / "compose.yaml").read_text())["services"]
    return found


def image_command() -> list[str]:
    """Return the command that the image runs by itself."""
    (words,) = re.findall(r"^CMD (.*)$", (DEPLOY / "container" / "Containerfile").read_text(), re.MULTILINE)
    found: list[str] = json.loads(words)
    return found


def image_user(target: str = "") -> str:
    """Return the user as whom an image runs that is built of this stage, or of the last one."""
    users = {"": "root"}
    for line in (DEPLOY / "container" / "Containerfile").read_text().splitlines():
        match line.split():
            case ["FROM", base, *alias]:
                stage = "".join(alias[1:])
                users[stage] = users.get(base, "root")
            case ["USER", user]:
                users[stage] = user.partition(":")[0]
    return users[target]


def pod() -> dict[str, Any]:
    """Return the static pod."""
    found: dict[str, Any] = yaml.safe_load((DEPLOY / "kubernetes" / "etcd.yaml").read_text())
    return found


def certs(folder: Path, *words: str) -> None:
    """Run quorate-certs: `folder` gets one for each member, and one for the authorities."""
    env = {**os.environ, "PYTHONPATH": str(ROOT / "src")}
    command = [sys.executable, "-m", "quorate.cli.certs", f"--dir={folder}", *words]
    subprocess.run(command, check=True, env=env, timeout=60)


class Addresses:
    """Loopback addresses in the place of those in the files: a port each for every address and port."""

    def __init__(self) -> None:
        self._ports: dict[tuple[str, str], int] = {}

    def port(self, host: str, port: str) -> int:
        """Return the port that stands for host:port."""
        return self._ports.setdefault((host, port), free_port())

    def put_in(self, text: str, own: str) -> str:
        """Replace all URLs of a text. `own` is the host that 0.0.0.0 and 127.0.0.1 stand for in this member's text."""

        def replace(found: re.Match[str]) -> str:
            host = own if found[2] in ("0.0.0.0", "127.0.0.1") else found[2]
            return f"{found[1]}127.0.0.1:{self.port(host, found[3])}"

        return re.sub(r"(https?://)([a-z0-9.]+):([0-9]+)", replace, text)
