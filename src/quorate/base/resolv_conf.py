"""Reads resolv.conf as Go does. dnspython's parser raises errors for lines that Go skips, and lacks some options.

Source: Go's net/dnsconfig_unix.go.
"""

import re
import socket
from contextlib import suppress
from typing import Final

from quorate.base.addresses import parse_address

_SERVERS_MAX: Final = 3


class ResolvConf:
    """The resolver's settings. A new object has Go's defaults."""

    def __init__(self) -> None:
        self.servers: list[str] = []
        self.search: list[str] = []
        self.ndots = 1
        self.timeout_s = 5  # of one query to one server
        self.attempts = 2
        self.rotate = False
        self.use_tcp = False

    def add_line(self, line: str) -> None:
        """Apply a line of the file. Comments and unknown or invalid lines have no effect."""
        match line.split():
            case ["nameserver", server, *_] if len(self.servers) < _SERVERS_MAX and parse_address(server) is not None:
                self.servers.append(server)
            case ["domain", domain, *_]:
                self.search = [domain]
            case ["search", *domains]:
                self.search = [each for each in domains if each != "."]
            case ["options", *options]:
                for option in options:
                    self._add_option(option)

    def _add_option(self, option: str) -> None:
        name, colon, value = option.partition(":")
        digits = re.match("[0-9]{1,9}", value)
        number = int(digits[0]) if digits else 0
        # The upper bounds are those of resolv.conf(5).
        if colon and name == "ndots":
            self.ndots = min(number, 15)
        elif colon and name == "timeout":
            self.timeout_s = min(max(number, 1), 30)
        elif colon and name == "attempts":
            self.attempts = min(max(number, 1), 5)
        elif option == "rotate":
            self.rotate = True
        elif option in ("use-vc", "usevc", "tcp"):
            self.use_tcp = True

    def names_to_try(self, name: str) -> list[str]:
        """Return the absolute names that a name may stand for, in order (Go: dnsConfig.nameList)."""
        if name.endswith("."):
            return [name]
        domains = [each.removesuffix(".") for each in self.search or [socket.gethostname().partition(".")[2]]]
        searched = [f"{name}.{domain}." for domain in domains if domain]
        return [f"{name}.", *searched] if name.count(".") >= self.ndots else [*searched, f"{name}."]


def read_resolv_conf(path: str) -> ResolvConf:
    """Return the settings in a file, or the defaults if it cannot be read."""
    conf = ResolvConf()
    with suppress(OSError), open(path, encoding="utf-8", errors="replace") as file:
        for line in file:
            conf.add_line(line)
    return conf
