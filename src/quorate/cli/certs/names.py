"""The arguments NAME[=HOST,...]: which names are valid, and which may be a member or an application."""

import ipaddress
import re
from difflib import get_close_matches
from pathlib import Path
from typing import Final

from cryptography import x509

from quorate.cli.certs import CertsError
from quorate.cli.certs.inventory import Inventory
from quorate.cli.certs.layouts import holds

_LOOPBACK: Final = ("localhost", "127.0.0.1", "::1")
_COMMANDS: Final = {
    "list": "ls show get view print info inspect describe status check check-expiration verify validate expiry",
    "renew": "all update refresh reissue extend",
    "rotate-ca": "rotate ca-rotate start finish",
    "--help": "help version create create-ca create-node create-client generate gen issue init new add sign delete "
    "remove rm revoke",
}
"""For each command, the words that users of other tools may try instead."""


def member_name(word: str, found: Inventory) -> str:
    """Return the NAME of a member. Raises CertsError."""
    folder = _folder(word, found)
    if not holds(folder, "server", "peer"):
        if holds(folder, "client", "healthcheck-client"):
            raise CertsError(
                f"{folder} holds an application's certificate, and a member's key would give it access to all data; "
                f"nothing was changed. Renew it with `quorate certs renew`, or with --client-only {folder.name}. If "
                f"{folder.name} is a member, first move that folder away"
            )
        if "=" not in word and (command := _meant_command(word.lower())):
            raise CertsError(
                f"{word!r} is not taken as a member's name. Did you mean `quorate certs {command}`? "
                f"For a member with this name, write {word}="
            )
    return folder.name


def application_name(word: str, found: Inventory) -> str:
    """Return the NAME of an application. Raises CertsError."""
    folder = _folder(word, found)
    if "=" in word:
        raise CertsError(f"invalid name {word!r}: a client certificate has no host names")
    if not found.cas:
        raise CertsError(f"{found.home} has no CA: set --dir to the directory that holds the members' certificates")
    if holds(folder, "server", "peer"):
        raise CertsError(f"{folder} holds a member's certificates: choose another name for the application")
    return word


def hosts_in(word: str) -> x509.SubjectAlternativeName:
    """Return NAME, each HOST, and the loopback names."""
    name, _, others = word.partition("=")
    return x509.SubjectAlternativeName(dict.fromkeys(map(_host, (name, *filter(None, others.split(",")), *_LOOPBACK))))


def _folder(word: str, found: Inventory) -> Path:
    name = word.partition("=")[0]
    if not re.fullmatch(r"[A-Za-z0-9][A-Za-z0-9._-]{0,63}", name) or name == "ca":
        raise CertsError(f"invalid member {word!r}: expected NAME[=HOST,...], with a name such as etcd1 (not 'ca')")
    for leaf in found.leaves:
        if leaf.path.parent == found.home and word in (leaf.path.stem, leaf.path.name):
            raise CertsError(f"{leaf.path} exists: renew it with `quorate certs renew {name}`")
    return found.home / name


def _meant_command(word: str) -> str | None:
    guessed = [command for command, words in _COMMANDS.items() if word in words.split()]
    return next(iter(guessed or get_close_matches(word, ("list", "renew", "rotate-ca"), cutoff=0.75)), None)


def _host(name: str) -> x509.GeneralName:
    try:
        return x509.IPAddress(ipaddress.ip_address(name))
    except ValueError:
        return x509.DNSName(name)
