"""Addresses of hosts by their names, for whoever must not wait for somebody else's name.

The event loop's own look-ups share a few threads. A name server that is silent about one member's name would hold all
of them, and no other member could be reached by its name. So each name has a thread of its own, one at a time, which
all who ask for the name share.

`leads_to` checks a peer's address against the names in its certificate.
"""

from __future__ import annotations

import asyncio
import socket
import threading
from collections.abc import Sequence
from ipaddress import ip_address
from typing import Final

from quorate.base.addresses import parse_address
from quorate.base.dns import LookupFailedError, Names, lookup_failed

Outcome = list[str] | Exception
_HOST_NOT_FOUND: Final = 1  # values of h_errno
_TRY_AGAIN: Final = 2


class Lookups:
    """The look-ups under way."""

    def __init__(self, aio: asyncio.AbstractEventLoop) -> None:
        self._aio = aio
        self._asked: dict[str, asyncio.Future[Outcome]] = {}

    async def addresses(self, host: str) -> list[str]:
        """Return a host's addresses.

        Raises LookupFailedError, ValueError for what is no name, RuntimeError without a thread.
        """
        try:
            ip_address(host)
        except ValueError:
            pass
        else:
            return [host]
        answer = self._asked.get(host)
        if answer is None:
            threading.Thread(target=self._look_up, args=(host,), name="names", daemon=True).start()
            answer = self._asked[host] = self._aio.create_future()  # not before there is somebody to answer
        outcome = await asyncio.shield(answer)
        if isinstance(outcome, Exception):
            raise outcome
        return outcome

    def _look_up(self, host: str) -> None:
        outcome: Outcome
        try:
            found = socket.getaddrinfo(host, None, type=socket.SOCK_STREAM)
            outcome = [str(each[4][0]) for each in found]
        except OSError as error:
            outcome = lookup_failed(host, error)
        except Exception as error:  # whatever it is: who waits for an answer would wait for ever
            outcome = error
        try:
            self._aio.call_soon_threadsafe(self._answer, host, outcome)
        except RuntimeError:
            pass  # the loop has been closed

    def _answer(self, host: str, outcome: Outcome) -> None:
        self._asked.pop(host).set_result(outcome)


async def leads_to(aio: asyncio.AbstractEventLoop, host: str, names: list[str]) -> tuple[bool, str]:
    """Tell whether an address belongs to one of these names, by its PTR records or by the names' own addresses.

    Also returns the error of the last lookup that failed. Source: etcd's isHostInDNS.
    """
    problem = ""
    resolver = Names()
    more_records = True
    try:
        name, aliases, _ = await aio.run_in_executor(None, socket.gethostbyaddr, host)
        if name_matches_reverse(names, [name, *aliases]):
            return True, ""
    except OSError as error:
        problem = f"lookup {host}: {error.strerror or error}"
        more_records = bool(resolver.nameserver) or error.errno not in (_HOST_NOT_FOUND, _TRY_AGAIN)
    address = parse_address(host)
    if address is None:
        return False, problem
    for name in names:
        if name.startswith("*."):
            continue
        try:
            found = await aio.getaddrinfo(name, None, type=socket.SOCK_STREAM)
        except (OSError, UnicodeError) as error:
            problem = f"lookup {name}: {getattr(error, 'strerror', None) or error}"
            continue
        if any(parse_address(str(each[4][0])) == address for each in found):
            return True, ""
    if more_records:  # the C library returns only the first of several PTR records
        try:
            if name_matches_reverse(names, await aio.run_in_executor(None, resolver.reverse, host)):
                return True, ""
        except LookupFailedError as error:
            problem = problem or str(error)
    return False, problem


def name_matches_reverse(names: Sequence[str], found: Sequence[str]) -> bool:
    """Tell whether a PTR record's name is among a certificate's names; "*.x" stands for all that ends in ".x"."""
    for each in found:
        name = each.removesuffix(".")
        if any(name == one or (one.startswith("*.") and name.endswith(one[1:])) for one in names):
            return True
    return False
