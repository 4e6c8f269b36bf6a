"""Decide what `quorate member replace` or `add` has left to do, from the cluster's state alone.

| The member list has                     | Steps                                                  |
|-----------------------------------------|--------------------------------------------------------|
| NAME, not running; or the given ID      | remove, add, promote                                   |
| neither NAME nor its peer URLs          | add, promote                                           |
| an unstarted learner with other URLs    | remove that learner (a mistyped URL), add, promote     |
| a learner with its peer URLs            | promote                                                |
| the same, marked; --learner is given    | remove, add without the mark; refused if it is running |
| NAME as a running voter                 | none                                                   |

A finished replacement looks like any running voter. Such a member is therefore removed only if the user gives its ID,
which its successor does not have. A learner has no name until it has started, and is recognized by its peer URLs.

With `--name`, the member to remove is the old one, and once it is gone the table applies to the new name.

`add` follows the same table, but never removes a member. It keeps an unstarted learner with other URLs, which may be
another new member, and refuses the other rows that remove.
"""

import re
from collections import Counter
from dataclasses import dataclass, field, replace

from quorate.base.promotion_mark import wants_promotion
from quorate.ops.repair.view import Node, RepairError, View, labels, reasons

_ID = re.compile(r"[0-9a-f]{13,16}")  # shorter ones are rare, and containers have host names of 12 such digits
_NAME = re.compile(r"[^\s,=&;+%]+")  # --initial-cluster is parsed as a URL query


@dataclass(frozen=True)
class Request:
    """The user's arguments. `target` is a name or a hexadecimal ID, and `urls` are sorted."""

    target: str
    urls: tuple[str, ...] = ()
    stays_learner: bool = False
    only_adds: bool = False
    name: str = ""  # of the successor, if it differs from `target`


@dataclass
class Plan:
    """The remaining steps. `present` is the new member, if it has already been added."""

    name: str
    urls: tuple[str, ...]
    remove: Node | None = None
    present: Node | None = None
    is_done: bool = False
    warnings: list[str] = field(default_factory=list)


class RunningError(RepairError):
    """The named member is running, so it is replaced only if the user gives its ID."""

    def __init__(self, node: Node, detail: str) -> None:
        super().__init__(f"{node.label} is running{detail}")
        self.node = node


class TakenError(RepairError):
    """The name or the peer URLs that are to be added belong to a member that only a replacement can change."""

    def __init__(self, node: Node) -> None:
        role = "voter" if node.is_voter else "learner"
        state = "is running" if node.is_running else "is down" if node.member.clientURLs else "has never started"
        super().__init__(f"{node.label} is already a member: a {role} at {','.join(node.urls)} that {state}")
        self.node = node


def find_target(view: View, request: Request) -> Node | None:
    """Return the member with the requested ID or name, or else the unnamed one with the requested peer URLs."""
    found = [each for each in view.nodes if request.target.lower().lstrip("0") == f"{each.id:x}"]
    found = found or [each for each in view.nodes if each.member.name == request.target]
    if len(found) > 1:
        ids = ", ".join([f"{each.id:x} at {','.join(each.urls)}" for each in found])
        raise RepairError(f"several members are named {request.target}; give one of their IDs instead: {ids}")
    if not found and not request.name:
        found = [each for each in view.nodes if not each.member.name and each.urls == request.urls]
    return found[0] if found else None


def make_plan(view: View, request: Request) -> Plan:
    """Return the remaining steps. Raises RepairError if the request is invalid or a step could lose quorum."""
    view.refuse_if_corrupt()
    node = find_target(view, request)
    if request.name:
        if node is None:
            return _plan_successor(view, request)
        plan = _plan_renaming(view, request, node)
    elif node is None:
        plan = _plan_addition(view, request)
    else:
        plan = _plan_continuation(request, node) if request.only_adds else _plan_replacement(request, node)
    if plan.is_done:
        return plan
    if not (_NAME.fullmatch(plan.name) and plan.name.isprintable()):
        raise RepairError(f"{plan.name!r} cannot be used in --initial-cluster: it has a space or one of , = & ; + %")
    if plan.remove is not None and plan.remove.is_voter:
        _check_removal(view, plan.remove)
    if plan.present is None:
        _check_addition(view, plan)
    return plan


def _plan_renaming(view: View, request: Request, node: Node) -> Plan:
    """Plan to replace a member by one with another name."""
    if request.target == node.member.name and node.is_voter and node.is_running:
        raise RunningError(node, "")
    if any(each.member.name == request.name and each is not node for each in view.nodes):
        raise RepairError(
            f"{request.name} is already a member. If it is the successor, run `quorate member remove {node.id:x}`"
        )
    return Plan(request.name, request.urls or node.urls, remove=node, warnings=_promotion_warnings(request, node))


def _plan_successor(view: View, request: Request) -> Plan:
    """Plan the steps after the old member's removal. Its name may also be mistyped, so no named member is removed."""
    missing = f"{request.target} is not a member; the members are {labels(view.nodes)}"
    successor = replace(request, target=request.name, name="")
    node = find_target(view, successor)
    is_whole = all(each.healthy for each in view.voters())
    if node is None and not (request.urls and is_whole):
        raise RepairError(
            f"{missing}. If it has already been removed, continue with `quorate member add {request.name} "
            f"--peer-urls={','.join(request.urls) or 'URL'}`"
        )
    if node is not None and node.member.name and request.urls not in ((), node.urls):
        raise RepairError(f"{missing}. {request.name} has the peer URL {','.join(node.urls)}")
    plan = make_plan(view, successor)
    if plan.is_done and not is_whole:
        raise RepairError(f"{missing}. {request.name} is already a member")
    if plan.remove is not None and plan.remove.member.name:
        raise RepairError(f"{missing}. To replace {request.name}, give that name as the argument")
    if node is None:
        plan.warnings.insert(0, f"{request.target} is not a member, and is assumed to have been removed.")
    return plan


def _promotion_warnings(request: Request, node: Node) -> list[str]:
    if node.is_voter or not node.member.name or request.stays_learner:
        return []
    effect = f"{request.name} will" if request.name else "will"
    return [f"{node.member.name} is a learner now, and {effect} become a voter. To prevent that, add --learner."]


def _plan_continuation(request: Request, node: Node) -> Plan:
    """Plan the rest of an addition that an earlier command has begun."""
    if node.urls != request.urls or request.target == f"{node.id:x}" or node.member.name not in ("", request.target):
        raise TakenError(node)
    plan = _plan_replacement(request, node)
    if plan.remove is not None:
        raise TakenError(node)
    return plan


def _plan_replacement(request: Request, node: Node) -> Plan:
    by_id = request.target != node.member.name and request.target.lower().lstrip("0") == f"{node.id:x}"
    if by_id and not node.member.name:
        raise RepairError(
            f"member {node.label} has never started, so its name is unknown. Give the name instead of the ID, with "
            f"--peer-urls={','.join(node.urls)}, or remove it with `etcdctl member remove {node.label}`"
        )
    plan = Plan(node.member.name if by_id else request.target, request.urls or node.urls)
    is_same = plan.urls == node.urls
    if not by_id and node.is_voter and node.is_running:
        if not is_same:
            raise RunningError(node, f" with the peer URL {','.join(node.urls)}")
        if not node.healthy:
            raise RunningError(node, f", but its health could not be confirmed ({node.error})")
        plan.present, plan.is_done = node, True
    elif not by_id and not node.is_voter and is_same and (node.is_running or not node.member.clientURLs):
        if request.stays_learner and wants_promotion(node.id):  # the mark is part of the ID, so it cannot be cleared
            reason = "was added without --learner, so a leader with --autopilot will promote it"
            if node.is_running:
                raise RunningError(node, f", and cannot be kept as a learner: it {reason}")
            plan.remove = node
            plan.warnings.append(f"{plan.name} {reason}. To prevent that, it is removed and added again.")
        else:
            plan.present, plan.is_done = node, request.stays_learner and node.healthy
    else:
        plan.remove = node
    plan.warnings += _promotion_warnings(request, node)
    return plan


def _plan_addition(view: View, request: Request) -> Plan:
    name, members = request.target, labels(view.nodes)
    unstarted = [each for each in view.nodes if not (each.is_voter or each.member.name or each.is_running)]
    if _ID.fullmatch(name.lower()):
        raise RepairError(
            f"no member has the ID {name}; the members are {members}. If it has already been removed, continue with "
            "its name and --peer-urls"
        )
    if not request.urls:
        waiting = "".join([f" An unstarted learner has --peer-urls={','.join(each.urls)}." for each in unstarted])
        raise RepairError(
            f"no member is named {name}; the members are {members}.{waiting} To add {name}, or to continue after it "
            "was removed, give --peer-urls"
        )
    if request.only_adds:
        warnings = [
            f"The learner at {','.join(each.urls)} has never started. If it is {name} with a mistyped URL, use "
            "`quorate member replace` with the same arguments instead."
            for each in unstarted
        ]
        return Plan(name, request.urls, warnings=warnings)
    plan = Plan(name, request.urls, remove=unstarted[0] if len(unstarted) == 1 else None)
    count = len(view.voters())
    growth = "" if request.stays_learner else f", and the number of voters grows from {count} to {count + 1}"
    plan.warnings.append(f"No member is named {name} (the members are {members}). It will be added{growth}.")
    plan.warnings += [
        f"To replace {each.label} by {name} instead, run `quorate member replace {each.label} --name={name} "
        f"--peer-urls={','.join(request.urls)}`."
        for each in view.voters()
        if not each.is_running
    ]
    if plan.remove is not None:
        plan.warnings.append(
            f"The learner at {','.join(plan.remove.urls)} has never started, and is assumed to be {name} with a "
            "mistyped URL. If it is another member, start that one first."
        )
    return plan


def _check_removal(view: View, node: Node) -> None:
    voters = view.voters()
    others = [each for each in voters if each is not node]
    down = [each for each in others if not each.healthy]
    if not others:
        raise RepairError(
            f"{node.label} is the only voter, so it cannot be removed. First add a second member with "
            "`quorate member add`"
        )
    if node.connected is False and not node.is_running:
        return  # the cluster has quorum without it
    if down if node.healthy else len(others) - len(down) <= len(voters) // 2:
        if not down:
            raise RepairError(f"removing {node.label} could lose quorum. First bring back {reasons([node])}")
        raise RepairError(
            f"removing {node.label} could lose quorum. First bring back {reasons(down)}, or replace that member "
            "first. If it is running, add an address that is reachable from here to --endpoints"
        )


def _check_addition(view: View, plan: Plan) -> None:
    others = [each for each in view.nodes if each is not plan.remove]
    for each in view.nodes:
        if taken := set(plan.urls) & set(each.member.clientURLs):
            raise RepairError(f"{min(taken)} is a client URL of {each.label}; --peer-urls needs the peer URL")
        if each is not plan.remove and (taken := set(plan.urls) & set(each.urls)):
            raise RepairError(f"{min(taken)} is the peer URL of {each.label}, not of {plan.name}; check both arguments")
    schemes = {url.partition(":")[0] for each in others for url in each.urls}
    if odd := [url for url in plan.urls if url.partition(":")[0] not in schemes]:
        plan.warnings.append(
            f"The other members' peer URLs use {' and '.join(sorted(schemes))}, but {odd[0]} does not."
        )
    if down := [each for each in others if each.is_voter and not each.healthy]:
        plan.warnings.append(f"Not healthy, and not replaced by this command: {reasons(down)}.")
    if learners := [each for each in others if not each.is_voter]:
        plan.warnings.append(
            f'The cluster already has a learner ({labels(learners)}). Step "Add" fails unless --max-learners, which '
            "is 1 by default, allows another one."
        )


def settings_of(view: View, plan: Plan) -> dict[str, str]:
    """Return the settings with which the new member joins. The view must list it."""
    names = Counter([plan.name, *[each.member.name for each in view.nodes if each.urls != plan.urls]])

    def name_of(node: Node) -> str:
        # A joining member matches the others by URL. Their names only have to be distinct.
        name = node.member.name
        is_usable = names[name] == 1 and _NAME.fullmatch(name) and name.isprintable()
        return plan.name if node.urls == plan.urls else name if is_usable else f"{node.id:x}"

    return {
        "ETCD_NAME": plan.name,
        "ETCD_INITIAL_CLUSTER": ",".join(
            sorted([f"{name_of(each)}={url}" for each in view.nodes for url in each.urls])
        ),
        "ETCD_INITIAL_ADVERTISE_PEER_URLS": ",".join(plan.urls),
        "ETCD_INITIAL_CLUSTER_STATE": "existing",
    }
