"""Parses the files in deploy/ into commands and environment variables, so that tests can start members locally."""

import json
import os
import re
import shlex
import subprocess
import sys
from pathlib import Path
from typing import Any

import yaml

from tests.support.oracle import ROOT
from tests.support.ports import free_port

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
    """Return the environment variables that the systemd unit sets for a member on the given host."""
    text = (DEPLOY / "systemd" / "etcd.service").read_text().replace("%H", host)
    from_unit = re.findall(r"^Environment=(\w+)=(.*)$", text, re.MULTILINE)
    return dict(from_unit) | environment_file(DEPLOY / "systemd" / "etcd.conf")


def services() -> dict[str, dict[str, Any]]:
    """Return the services of the compose file."""
    found: dict[str, dict[str, Any]] = yaml.safe_load((DEPLOY / "compose" / "compose.yaml").read_text())["services"]
    return found


def image_command() -> list[str]:
    """Return the command that the image runs by default (its CMD)."""
    (args,) = re.findall(r"^CMD (.*)$", (DEPLOY / "container" / "Containerfile").read_text(), re.MULTILINE)
    found: list[str] = json.loads(args)
    return found


def image_user(target: str = "") -> str:
    """Return the user that the image of a build stage runs as. The default is the last stage."""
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
    """Return the parsed manifest of the static pod."""
    found: dict[str, Any] = yaml.safe_load((DEPLOY / "kubernetes" / "etcd.yaml").read_text())
    return found


def certs(folder: Path, *args: str) -> None:
    """Run quorate-certs, which creates a directory in `folder` for each member and one for the CAs."""
    env = {**os.environ, "PYTHONPATH": str(ROOT / "src")}
    command = [sys.executable, "-m", "quorate.cli.certs", f"--dir={folder}", *args]
    subprocess.run(command, check=True, env=env, timeout=60)


class LoopbackPorts:
    """Maps each host:port in the deployment files to a free loopback port."""

    def __init__(self) -> None:
        self._ports: dict[tuple[str, str], int] = {}

    def port(self, host: str, port: str) -> int:
        """Return the loopback port that replaces host:port."""
        return self._ports.setdefault((host, port), free_port())

    def rewrite_urls(self, text: str, member_host: str) -> str:
        """Replace each URL's host and port in `text` with the loopback address that stands in for them.

        The hosts 0.0.0.0 and 127.0.0.1 refer to the member's own machine, so they are treated as `member_host`.
        """

        def replace(found: re.Match[str]) -> str:
            host = member_host if found[2] in ("0.0.0.0", "127.0.0.1") else found[2]
            return f"{found[1]}127.0.0.1:{self.port(host, found[3])}"

        return re.sub(r"(https?://)([a-z0-9.]+):([0-9]+)", replace, text)
