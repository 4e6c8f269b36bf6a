"""Checks that a recovery would not stop a cluster that still runs.

The recovered member tells each former member that dials it that it was removed. Members dial the peer URLs in their
member list, so the recovered member must not have one of those. The check uses the client ports, because the operator's
certificate is usually not valid for the peer ports.

It asks both with and without the operator's user, and never prompts for a password. A DNS server that does not respond
adds its own timeout. Peer URLs are compared without resolving names. Reports, dry runs and a replay of the WAL contact
no member.
"""

import asyncio
from dataclasses import replace
from typing import NamedTuple

from quorate.base.tls_errors import go_error_text
from quorate.cli.etcdctl.access import access_to
from quorate.cli.etcdctl.connect import tls_options
from quorate.cli.etcdctl.context import Context
from quorate.cli.framework.program import ERROR, ExitError
from quorate.cli.quorate.recover import text
from quorate.client import methods
from quorate.client.errors import EtcdError
from quorate.client.target import TlsOptions, parse_target, uses_tls
from quorate.membership.member import hex_id
from quorate.ops.offline.recover.plan import Plan
from quorate.ops.probe.access import Access
from quorate.proto import rpc_pb2 as pb


class Checked(NamedTuple):
    """The result of a check that allows the recovery."""

    warning: str = ""
    is_running: bool = False


def check_running(context: Context, plan: Plan, new_peer_urls: list[str]) -> Checked:
    """Raise ExitError if the cluster has a leader, and lists the peer URL that the recovered member would have."""
    if context.on("dry-run") or context.on("force"):
        return Checked()
    given, failures = _given_endpoints(context)
    try:
        # The default endpoint is not dialed. It only keeps credentials from leaving this machine in plaintext.
        access = access_to(context, given or ["127.0.0.1:2379"], may_prompt=False)
        tls, _ = tls_options(context)
    except ExitError as error:
        return Checked(text.not_checked([str(error)]))
    # The survivor's own URLs are included, because its directory may be a copy.
    endpoints = {url for each in plan.survivors for member in each.members for url in member.client_urls}
    responses = asyncio.run(_ask_all(access, tls, sorted({*endpoints, *given}), plan.best.cluster_id))
    running = {endpoint: urls for endpoint, urls in responses.items() if isinstance(urls, list)}
    if not running:
        failures += [f"{endpoint}: {failure}" for endpoint, failure in responses.items()]
        return Checked(text.not_checked(failures or ["no client URL is known; give --endpoints"]))
    own = {_address(url) for url in new_peer_urls or (plan.best.own.peer_urls if plan.best.own else [])}
    for endpoint, registered in running.items():
        if shared := [url for url in registered if _address(url) in own]:
            raise ExitError(ERROR, text.would_stop_cluster(plan, endpoint, shared[0]))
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


async def _ask_all(
    access: Access, tls: TlsOptions, endpoints: list[str], cluster_id: int
) -> dict[str, list[str] | str]:
    responses = await asyncio.gather(*[_ask(access, tls, each, cluster_id) for each in endpoints])
    return dict(zip(endpoints, responses, strict=True))


async def _ask(access: Access, tls: TlsOptions, endpoint: str, cluster_id: int) -> list[str] | str:
    """Ask both with and without a login, because the password may be stale, and the certificate may be enough."""
    if uses_tls(endpoint, False):  # even if the first of --endpoints is plaintext
        access = replace(access, tls=tls)
    attempts = [access, replace(access, user="", password="", token="")] if access.user or access.token else [access]
    responses = await asyncio.gather(*[_registered_urls(each, endpoint, cluster_id) for each in attempts])
    return next((each for each in responses if isinstance(each, list)), responses[0])


async def _registered_urls(access: Access, endpoint: str, cluster_id: int) -> list[str] | str:
    """Return the cluster's peer URLs, or why there is no such list. Only a leader can confirm a linearizable one."""
    try:
        async with access.client(endpoint) as client:
            # This fails at once for a stopped member, whereas a call would dial again until its timeout.
            await client.channel.connect(access.target(endpoint))
            listed = await client.channel.unary(methods.MEMBER_LIST, pb.MemberListRequest(linearizable=True))
    except (EtcdError, ValueError) as error:
        return str(error)
    except OSError as error:
        return go_error_text(error)
    if listed.header.cluster_id != cluster_id:
        return f"belongs to another cluster, {hex_id(listed.header.cluster_id)}"
    return [url for member in listed.members for url in member.peerURLs]
