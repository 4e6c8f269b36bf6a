"""Remove members by name, one at a time. Every attempt looks the names up again, so the command can be repeated."""

from functools import partial
from urllib.parse import urlsplit

from quorate.ops.repair.replace import Change
from quorate.ops.repair.replace_plan import Request, find_target
from quorate.ops.repair.view import Node, RepairError, View, labels, reasons


def members_named(view: View, name: str) -> list[Node]:
    """Return the member with this name or ID, and the unstarted members whose host has it as its first label."""
    target = find_target(view, Request(name))
    return [each for each in view.nodes if each is target or (not each.member.name and _has_host(each, name))]


def _has_host(node: Node, name: str) -> bool:
    hosts = [urlsplit(url).hostname or "" for url in node.urls]
    return not name.isdigit() and any(host.partition(".")[0] == name.lower() for host in hosts)


def plan_removal(view: View, names: list[str]) -> list[Node]:
    """Return the members to remove, in order. Raises RepairError if the others would have no quorum.

    Members that are down go first. Then every step has a quorum if the last one has.
    """
    leaving = {each.id: each for name in names for each in members_named(view, name)}
    if not leaving:
        return []
    view.refuse_if_corrupt()
    staying = [each for each in view.voters() if each.id not in leaving]
    down = [each for each in staying if not each.healthy]
    if not staying:
        raise RepairError(f"removing {labels(leaving.values())} would leave no voter")
    if 2 * len(down) >= len(staying):
        raise RepairError(
            f"removing {labels(leaving.values())} would leave {labels(staying)} without quorum. First bring back "
            f"{reasons(down)}. If it is running, add an address that is reachable from here to --endpoints"
        )
    return sorted(leaving.values(), key=lambda each: (each.healthy, each.id != view.leader_id))


class Removal(Change):
    """The steps of `quorate member remove`."""

    async def run(self, names: list[str], planned: list[Node]) -> None:
        """Remove the planned members. Raises RepairError or EtcdError."""
        for node in planned:
            await self._remove(node, partial(plan_removal, names=names))
        view = await self._disarm()
        if back := plan_removal(view, names):
            raise RepairError(f"{labels(back)} joined the cluster meanwhile; run the command again")
