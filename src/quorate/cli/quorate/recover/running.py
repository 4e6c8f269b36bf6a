"""Checks that a recovery would not stop a cluster that still runs.

The recovered member tells each former member that dials it that it was removed. Members dial the peer URLs in their
member list, so the recovered member must not have one of those. The check uses the client ports, because the operator's
certificate is usually not valid for the peer ports.

A recovery that loses writes is also refused while another member responds without a leader, because it may have them.

A refused login or a TLS error shows that a member runs, but hides its member list. The survivors' own lists are used
then.

It asks both with and without the operator's user, and never prompts for a password. A DNS server that does not respond
adds its own timeout. Peer URLs are compared without resolving names. Reports, dry runs and a replay of the WAL contact
no member.
"""

import asyncio
import ssl
from dataclasses import replace
from typing import NamedTuple

from quorate.base.tls_errors import go_error_text
from quorate.cli.framework.program import ERROR, ExitError
from quorate.cli.quorate.recover import text
from quorate.cli.shared.access import access_to
from quorate.cli.shared.context import Context
from quorate.cli.shared.security import tls_options
from quorate.client import methods
from quorate.client.errors import EtcdError, GreetingError, PermissionDeniedError
from quorate.client.target import TlsOptions, parse_target, uses_tls
from quorate.membership.member import hex_id
from quorate.ops.offline.recover.plan import Plan
from quorate.ops.probe.access import Access
from quorate.proto import rpc_pb2 as pb

_LOCAL = ["127.0.0.1:2379"]  # never dialed; it only keeps credentials from leaving this machine in plaintext


class Checked(NamedTuple):
    """The result of a check that allows the recovery."""

    warning: str = ""
    is_running: bool = False


class Failure(NamedTuple):
    """Why an endpoint gave no member list."""

    reason: str
    is_refusal: bool = False  # a refused login, or a TLS error


def check_running(context: Context, plan: Plan, new_peer_urls: list[str]) -> Checked:
    """Raise ExitError if the cluster may have a leader, and lists the peer URL that the recovered member would have.

    Also raise it if the recovery loses writes, and a member that is not among the survivors responds without a leader.
    """
    if context.on("dry-run") or context.on("force"):
        return Checked()
    given, failures = _given_endpoints(context)
    try:
        access = access_to(context, given or _LOCAL, may_prompt=False)
        tls, _ = tls_options(context)
    except ExitError as error:
        # Ask without the unusable settings, to learn whether any member runs.
        failures.append(str(error))
        dial_s = max(context.seconds("dial-timeout"), 0.001)
        access, tls = Access(_LOCAL, timeout_s=context.command_timeout_s, connect_timeout_s=dial_s), TlsOptions()
    # The survivor's own URLs are included, because its directory may be a copy.
    members = [member for each in plan.survivors for member in each.members]
    endpoints = {url for member in members for url in member.client_urls}
    responses = asyncio.run(_ask_all(access, tls, sorted({*endpoints, *given}), plan.best.cluster_id))
    running = {endpoint: urls for endpoint, urls in responses.items() if isinstance(urls, list)}
    own = {_address(url) for url in new_peer_urls or (plan.best.own.peer_urls if plan.best.own else [])}
    for endpoint, registered in running.items():
        if shared := [url for url in registered if _address(url) in own]:
            raise ExitError(ERROR, text.would_stop_cluster(plan, endpoint, shared[0]))
    if not running:
        if plan.best.missing_writes and (others := asyncio.run(_other_members(access, tls, list(responses), plan))):
            raise ExitError(ERROR, text.other_member_runs(plan, others))
        failed = {endpoint: each for endpoint, each in responses.items() if isinstance(each, Failure)}
        refusals = [f"{endpoint}: {each.reason}" for endpoint, each in failed.items() if each.is_refusal]
        is_listed = not new_peer_urls or any(_address(url) in own for member in members for url in member.peer_urls)
        if refusals and is_listed:
            raise ExitError(ERROR, text.check_refused(failures + refusals))
        failures += [f"{endpoint}: {each.reason}" for endpoint, each in failed.items()]
        return Checked(text.not_checked(failures or ["no client URL is known; give --endpoints"], bool(refusals)))
    return Checked(text.second_cluster(plan, min(running)), is_running=True)


def _given_endpoints(context: Context) -> tuple[list[str], list[str]]:
    """Return the valid endpoints that the user gave, and the errors of the invalid ones."""
    context.prepare()
    try:
        given = context.endpoints() if {"endpoints", "discovery-srv"} & set(context.values) else []
    except ExitError as error:
        return [], [str(error)]
    valid, failures = [], []
    for endpoint in filter(None, given):
        try:
            valid.append(parse_target(endpoint, False).name)
        except ValueError as error:
            failures.append(str(error))
    return valid, failures


def _address(url: str) -> str:
    return url.partition("://")[2].lower()


def _attempts(access: Access, tls: TlsOptions, endpoint: str) -> list[Access]:
    """Ask both with and without a login, because the password may be stale, and the certificate may be enough."""
    if uses_tls(endpoint, False):  # even if the first of --endpoints is plaintext
        access = replace(access, tls=tls)
    return [access, replace(access, user="", password="", token="")] if access.user or access.token else [access]


async def _other_members(access: Access, tls: TlsOptions, endpoints: list[str], plan: Plan) -> dict[int, str]:
    """Return an endpoint of each member that responds and is not among the survivors, by member ID."""
    asked = [(each, endpoint) for endpoint in endpoints for each in _attempts(access, tls, endpoint)]
    ids = await asyncio.gather(*[_member_id(each, endpoint, plan) for each, endpoint in asked])
    ignored = {0, *(each.member_id for each in plan.survivors)}
    return {found: endpoint for found, (_, endpoint) in zip(ids, asked, strict=True) if found not in ignored}


async def _member_id(access: Access, endpoint: str, plan: Plan) -> int:
    """Return the ID of the cluster's member that responds at an endpoint, or 0. `Status` needs no leader."""
    try:
        async with access.client(endpoint) as client:
            await client.channel.connect(access.target(endpoint))
            header = (await client.channel.unary(methods.STATUS, pb.StatusRequest())).header
    except PermissionDeniedError:  # a login needs a leader
        return next((each.id for each in plan.best.members if endpoint in each.client_urls), 0)
    except OSError, EtcdError, ValueError:
        return 0
    return header.member_id if header.cluster_id == plan.best.cluster_id else 0


async def _ask_all(
    access: Access, tls: TlsOptions, endpoints: list[str], cluster_id: int
) -> dict[str, list[str] | Failure]:
    responses = await asyncio.gather(*[_ask(access, tls, each, cluster_id) for each in endpoints])
    return dict(zip(endpoints, responses, strict=True))


async def _ask(access: Access, tls: TlsOptions, endpoint: str, cluster_id: int) -> list[str] | Failure:
    attempts = _attempts(access, tls, endpoint)
    responses = await asyncio.gather(*[_registered_urls(each, endpoint, cluster_id) for each in attempts])
    return max(responses, key=lambda each: 2 if isinstance(each, list) else each.is_refusal)


async def _registered_urls(access: Access, endpoint: str, cluster_id: int) -> list[str] | Failure:
    """Return the cluster's peer URLs, or why there is no such list. Only a leader can confirm a linearizable one."""
    try:
        async with access.client(endpoint) as client:
            # This fails at once for a stopped member, whereas a call would dial again until its timeout.
            await client.channel.connect(access.target(endpoint))
            listed = await client.channel.unary(methods.MEMBER_LIST, pb.MemberListRequest(linearizable=True))
    except OSError as error:
        # A connection that ends during the handshake is no refusal: a proxy in front of a stopped member does that.
        is_tls_error = isinstance(error, ssl.SSLError) and not isinstance(error, ssl.SSLEOFError)
        ended_after_handshake = isinstance(error, GreetingError) and access.target(endpoint).tls
        return Failure(go_error_text(error), is_tls_error or ended_after_handshake)
    except (EtcdError, ValueError) as error:  # after OSError, because a certificate error is a ValueError too
        return Failure(str(error), isinstance(error, PermissionDeniedError))
    if listed.header.cluster_id != cluster_id:
        return Failure(f"belongs to another cluster, {hex_id(listed.header.cluster_id)}")
    return [url for member in listed.members for url in member.peerURLs]
