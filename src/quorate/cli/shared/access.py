"""Turn the connection flags into an `Access` and asyncio clients."""

import asyncio
import re
from collections.abc import Awaitable, Callable, Iterator, Mapping
from contextlib import contextmanager

from quorate.cli.framework.program import BAD_CONNECTION, BAD_FEATURE, ERROR, ExitError, bad_args
from quorate.cli.framework.terminal import clean
from quorate.cli.shared.context import Context
from quorate.cli.shared.security import credentials, tls_options
from quorate.client.aio import Client
from quorate.client.errors import EtcdError
from quorate.client.policy import NO_RESPONSE
from quorate.client.target import parse_targets, uses_tls
from quorate.errors import PERMISSION_DENIED
from quorate.ops.probe.access import Access


def access_of(context: Context) -> Access:
    """Return the connection settings that the flags give. Prompts for a missing password. Raises ExitError."""
    context.prepare()
    endpoints = [each for each in context.endpoints() if each]
    if not endpoints:
        raise ExitError(BAD_CONNECTION, "etcdclient: no available endpoints")
    return access_to(context, endpoints, may_prompt=True)


def access_to(context: Context, endpoints: list[str], may_prompt: bool) -> Access:
    """Like `access_of`, for given endpoints. Unless it may prompt, a user without a password is left out."""
    tls, configured = tls_options(context)
    metrics_urls = context.strings("metrics-urls") if "metrics-urls" in context.changed else []
    if invalid := [url for url in metrics_urls if not re.fullmatch(r"https?://[^/\s]+:\d+(/(metrics)?)?", url)]:
        raise bad_args(f"invalid --metrics-urls {invalid[0]!r}: expected http://HOST:PORT or https://HOST:PORT")
    metrics_urls = [url.removesuffix("/metrics").removesuffix("/") for url in metrics_urls]
    try:
        parse_targets([*endpoints, *metrics_urls], configured)
    except ValueError as error:
        raise ExitError(BAD_CONNECTION, str(error)) from None
    token = context.text("auth-jwt-token")
    can_log_in = may_prompt or context.text("password") or ":" in context.text("user")
    user, password = credentials(context) if can_log_in and not token else ("", "")
    return Access(
        endpoints,
        tls if uses_tls(endpoints[0], configured) else None,
        user,
        password,
        token,
        context.command_timeout_s,
        max(context.seconds("dial-timeout"), 0.001),
        max(context.seconds("keepalive-time"), 10.0),
        context.seconds("keepalive-timeout"),
        context.number("max-recv-bytes") or 2**31 - 1,
        metrics_urls,
    )


def ask[Answer](
    context: Context, question: Callable[[Client], Awaitable[Answer]], access: Access | None = None
) -> Answer:
    """Run a coroutine with one client, and return its result. Raises ExitError."""
    return with_clients(context, 1, lambda clients: question(clients[0]), access)


def with_clients[Answer](
    context: Context, count: int, work: Callable[[list[Client]], Awaitable[Answer]], given: Access | None = None
) -> Answer:
    """Run a coroutine with `count` clients, by default from the flags, and return its result. Raises ExitError."""
    access = given or access_of(context)

    async def run() -> Answer:
        clients = [access.client() for _ in range(count)]
        try:
            return await work(clients)
        finally:
            await asyncio.gather(*[client.close() for client in clients])

    with cluster_errors(context):
        return asyncio.run(run())


@contextmanager
def cluster_errors(context: Context, needs: str = "", texts: Mapping[str, str] | None = None) -> Iterator[None]:
    """Turn EtcdError into ExitError. `needs` names the command's permission, and `texts` replaces errors' texts."""
    try:
        yield
    except EtcdError as error:
        text = (texts or {}).get(error.text) or error.text.removeprefix("quorate: ")
        if needs and error.code == PERMISSION_DENIED:
            text += f"; {needs}"
        elif error.code in NO_RESPONSE:
            text = context.no_response_text(text)
        raise ExitError(ERROR, clean(text)) from None


def simple_or_json(context: Context) -> bool:
    """Return whether the output format is json. Raises ExitError if the flag is neither json nor simple.

    ETCDCTL_WRITE_OUT is often set for etcdctl, so a format that only etcdctl has is ignored there.
    """
    context.prepare()
    form = context.text("write-out")
    if form not in ("simple", "json") and "write-out" in context.changed:
        raise ExitError(BAD_FEATURE, f"{form} not supported as output format; use simple or json")
    return form == "json"
