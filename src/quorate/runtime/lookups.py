"""Resolves peers' host names and addresses so that one slow lookup cannot delay the others.

The event loop's own lookups share a few threads. If the name server does not respond for one member, retries would
occupy all of those threads, and no other member could be dialed or accepted. So each lookup gets its own thread, and
concurrent callers with the same query share it.

`leads_to` checks a peer's address against the names in its certificate.
"""

import asyncio
import socket
import threading
from collections.abc import Callable, Sequence
from ipaddress import ip_address
from typing import Final

from quorate.base.addresses import parse_address
from quorate.base.dns import LookupFailedError, Names, lookup_failed, lookup_name

Query = Callable[[str], list[str]]
Outcome = list[str] | Exception
_HOST_NOT_FOUND: Final = 1  # values of h_errno
_TRY_AGAIN: Final = 2


class Lookups:
    """The lookups in flight."""

    def __init__(self, aio: asyncio.AbstractEventLoop) -> None:
        self._aio = aio
        self._pending: dict[tuple[Query, str], asyncio.Future[Outcome]] = {}

    async def addresses(self, host: str) -> list[str]:
        """Return a host's addresses.

        Raises LookupFailedError, ValueError for an invalid name, or RuntimeError if no thread can be started.
        """
        try:
            ip_address(host)
        except ValueError:
            pass
        else:
            return [host]
        try:
            return await self.run(_forward, host)
        except OSError as error:
            raise lookup_failed(host, error) from None

    async def run(self, query: Query, host: str) -> list[str]:
        """Return `query(host)`, which may block. Raises its error, or RuntimeError if no thread can be started."""
        result = self._pending.get((query, host))
        if result is None:
            threading.Thread(target=self._look_up, args=(query, host), name="names", daemon=True).start()
            result = self._pending[query, host] = self._aio.create_future()  # only after the thread has started
        outcome = await asyncio.shield(result)
        if isinstance(outcome, Exception):
            raise outcome
        return outcome

    def _look_up(self, query: Query, host: str) -> None:
        outcome: Outcome
        try:
            outcome = query(host)
        except Exception as error:  # any error must reach the callers, or they would wait forever
            outcome = error
        try:
            self._aio.call_soon_threadsafe(self._resolve, query, host, outcome)
        except RuntimeError:
            pass  # the loop has been closed

    def _resolve(self, query: Query, host: str, outcome: Outcome) -> None:
        self._pending.pop((query, host)).set_result(outcome)


def _forward(name: str) -> list[str]:
    return [str(each[4][0]) for each in socket.getaddrinfo(lookup_name(name), None, type=socket.SOCK_STREAM)]


def _reverse_first(address: str) -> list[str]:
    name, aliases, _ = socket.gethostbyaddr(address)
    return [name, *aliases]


def _reverse_all(address: str) -> list[str]:
    return Names().reverse(address)


async def leads_to(lookups: Lookups, host: str, names: list[str]) -> tuple[bool, str]:
    """Return whether an address belongs to one of these names, by its PTR records or by the names' own addresses.

    Also returns the error of the last lookup that failed. Source: etcd's isHostInDNS.
    """
    problem = ""
    more_records = True
    try:
        if name_matches_reverse(names, await lookups.run(_reverse_first, host)):
            return True, ""
    except OSError as error:
        problem = f"lookup {host}: {error.strerror or error}"
        more_records = bool(Names().nameserver) or error.errno not in (_HOST_NOT_FOUND, _TRY_AGAIN)
    address = parse_address(host)
    if address is None:
        return False, problem
    for name in names:
        if name.startswith("*."):
            continue
        try:
            found = await lookups.run(_forward, name)
        except (OSError, UnicodeError) as error:
            problem = f"lookup {name}: {getattr(error, 'strerror', None) or error}"
            continue
        if any(parse_address(each) == address for each in found):
            return True, ""
    if more_records:  # the C library returns only the first of several PTR records
        try:
            if name_matches_reverse(names, await lookups.run(_reverse_all, host)):
                return True, ""
        except LookupFailedError as error:
            problem = problem or str(error)
    return False, problem


def name_matches_reverse(names: Sequence[str], found: Sequence[str]) -> bool:
    """Return whether a PTR record matches one of a certificate's names. "*.x" matches any name that ends in ".x"."""
    for each in found:
        name = each.removesuffix(".")
        if any(name == one or (one.startswith("*.") and name.endswith(one[1:])) for one in names):
            return True
    return False
