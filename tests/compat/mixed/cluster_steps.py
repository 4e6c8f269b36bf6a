"""The steps of the walk that raise alarms, restart members and move the leadership."""

import signal

from quorate.proto import rpc_pb2 as pb
from tests.compat.mixed import key_steps
from tests.compat.mixed.members import OUTAGE_LIMIT_S
from tests.compat.mixed.requests import UNKNOWN_ENUMS
from tests.compat.mixed.session import ROOT, Session
from tests.compat.mixed.state import compare_state
from tests.support.waiting import until


def alarms(session: Session) -> None:
    """Raise each kind of alarm, send requests while it is active, and disarm it."""
    rng = session.rng
    for name, kind in (("NOSPACE", pb.NOSPACE), ("CORRUPT", pb.CORRUPT), ("undefined", rng.choice(UNKNOWN_ENUMS))):
        # Quorate refuses to propose an alarm of an undefined type.
        through = rng.choice(session.members.running("upstream")) if name == "undefined" else None
        member_id = rng.choice([0, 7, (1 << 64) - 1, *session.members.ids.values()])
        request = pb.AlarmRequest(action=pb.AlarmRequest.ACTIVATE, memberID=member_id, alarm=kind)
        if session.write("Maintenance/Alarm", request, through=through):
            session.reached[f"{name} alarms"] += 1
        for step in (key_steps.put, key_steps.delete, key_steps.txn, key_steps.txn, key_steps.lease):
            step(session)
        until(lambda: _disarm(session), OUTAGE_LIMIT_S, "an alarm cannot be disarmed")


def _disarm(session: Session) -> bool:
    """Disarm what the members list. Returns True if they list nothing."""
    active = session.agreed("Maintenance/Alarm", pb.AlarmRequest()).alarms
    for alarm in active:
        request = pb.AlarmRequest(action=pb.AlarmRequest.DEACTIVATE, memberID=alarm.memberID, alarm=alarm.alarm)
        session.write("Maintenance/Alarm", request)
    return not active or not session.agreed("Maintenance/Alarm", pb.AlarmRequest()).alarms


def restart(session: Session) -> None:
    """Stop or kill a member, write while it is down, and start it again. The kinds of member take turns."""
    rng, members = session.rng, session.members
    kind = min(("quorate", "upstream"), key=lambda kind: session.reached[f"restarts of {kind}"])
    member, how = rng.choice(members.running(kind)), rng.choice([signal.SIGTERM, signal.SIGKILL])
    session.trace.append((member, "", "restart", how.name, ""))
    members.stop(member, how)
    for step in (key_steps.put, key_steps.delete, key_steps.fill_lease, key_steps.put):
        step(session)
    member.start(wait=False)
    session.forget_tokens()
    compare_state(session)
    session.reached[f"restarts of {kind}"] += 1


def move_leader(session: Session) -> None:
    """Make a member of the other kind the leader."""
    members = session.members
    kind = "quorate" if members.leader().kind == "upstream" else "upstream"
    target = session.rng.choice(members.running(kind))
    request = pb.MoveLeaderRequest(targetID=members.ids[target])
    session.trace.append((target, "", "becomes the leader", "", ""))

    def moved() -> bool:
        members.send(members.leader(), "Maintenance/MoveLeader", request, session.token(ROOT))
        return members.leader() is target

    until(moved, OUTAGE_LIMIT_S, f"{target.name} does not become the leader")
    compare_state(session)
    session.reached[f"leader changes to {kind}"] += 1
