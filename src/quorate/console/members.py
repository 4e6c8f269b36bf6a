"""Turn the recorded samples into JSON for the Overview, the Members page and the page of one member."""

from collections.abc import Iterable, Sequence
from dataclasses import asdict
from typing import Any

from quorate.ops.doctor.thresholds import LAG_ENTRIES
from quorate.ops.probe.metrics import software
from quorate.ops.probe.quorum import QUORUM_ADVICE
from quorate.ops.probe.recorder import Moment, Recorder
from quorate.ops.probe.sampler import Reading
from quorate.ops.probe.serving import refuses_clients
from quorate.ops.probe.statuses import alarms_of
from quorate.proto import rpc_pb2 as pb

POINTS = 180  # per graph; each point is the maximum of the samples that it covers
SERIES = ("requests_s", "request_p99_s", "sync_p99_s", "commit_p99_s", "in_use", "size", "memory")


def outage(moment: Moment) -> dict[str, Any]:
    """Return the banner's data. A page's own data includes it, so that both are from one sample."""
    return {
        "down": [
            {"name": each.name or each.endpoint, "id": f"{each.id:x}" if each.id else "", "learner": each.learner}
            for each in moment.members
            if each.down
        ],
        "quorum_lost": moment.quorum_lost,
        "advice": QUORUM_ADVICE,
        "silent": all(each.down for each in moment.members),
    }


def _cluster(moment: Moment) -> dict[str, Any]:
    """Return the fields of all pages. The leader is None if that is unknown, as before the user has signed in."""
    is_known = any(not each.error for each in moment.members)
    return {"leader": moment.leader_name if is_known else None, "loading": moment.loading, "outage": outage(moment)}


def all_members(recorder: Recorder) -> dict[str, Any]:
    """Return each member's status and metrics. The recorder must have a sample."""
    moment = recorder.moments[-1]
    return {
        **_cluster(moment),
        "margin": moment.margin,
        "members": [_as_json(moment, each) for each in moment.members],
        **_history(recorder, moment.members),
    }


def one_member(recorder: Recorder, member_id: str) -> dict[str, Any]:
    """Return the status and metrics of a current or former member, by hexadecimal ID. The recorder must have a sample.

    `member` is None if no sample has that ID. `last` is the member's latest response, if there is any.
    """
    now = recorder.moments[-1]
    samples = [(moment, each) for moment in recorder.moments for each in moment.members if f"{each.id:x}" == member_id]
    cluster = {**_cluster(now), "has_member_list": bool(now.voters)}
    if not samples or not (samples[-1][0] is now or now.voters):  # only the member list can prove a removal
        return {**cluster, "member": None}
    listed, member = samples[-1]
    responses = ({**_as_json(moment, each), "at": moment.at} for moment, each in reversed(samples) if not each.error)
    return {
        **cluster,
        "member": _as_json(listed, member),
        "removed": listed is not now,
        "last": next(responses, None),
        **_history(recorder, [member]),
    }


def _as_json(moment: Moment, member: Reading) -> dict[str, Any]:
    return {
        **asdict(member),
        "id": f"{member.id:x}",
        "leads": member is moment.leader,
        "lag": 0 if member.error else moment.lag(member),
        "software": member.version and software(member.version, None if member.proxy else member.quorate_version),
        "problems": _problems(moment, member),
    }


def _problems(moment: Moment, member: Reading) -> list[str]:
    """Return why a running member is not healthy. An alarm affects all members, whichever has raised it."""
    alarms = alarms_of([pb.StatusResponse(errors=member.alarms)])
    found = sorted({f"{pb.AlarmType.Name(each.alarm)} alarm" for each in alarms})
    if refuses_clients(member.state):
        return [f"not serving ({member.state})", *found]
    if member.error:
        return []
    if not member.leader or (member.learner and not moment.leader_name):
        found.append("no leader")
    elif member.read_s is None and not member.learner:
        found.append("reads are slow or fail")
    if moment.lag(member) > LAG_ENTRIES:
        found.append("lagging")
    return found


def _history(recorder: Recorder, members: Sequence[Reading]) -> dict[str, Any]:
    """Return the data of the charts."""
    groups = _groups(recorder.moments, recorder.interval_s)
    return {
        "at": [round(group[-1].at) for group in groups],
        "series": {name: [[_highest(group, each, name) for group in groups] for each in members] for name in SERIES},
        "elections": [{**asdict(each), "at": round(each.at)} for each in recorder.elections],
    }


def _groups(moments: Iterable[Moment], interval_s: float) -> list[list[Moment]]:
    """Group consecutive samples into at most POINTS groups. Boundaries stay fixed as new samples arrive."""
    known = list(moments)
    step_s = interval_s
    while known and (known[-1].at - known[0].at) / step_s > POINTS:
        step_s *= 2
    groups: dict[int, list[Moment]] = {}
    for moment in known:
        groups.setdefault(int(moment.at / step_s), []).append(moment)
    return list(groups.values())


def _is_same(member: Reading, sample: Reading) -> bool:
    """Compare IDs if the member has its own, because a new member may reuse an endpoint."""
    return sample.id == member.id if member.id and not member.proxy else sample.endpoint == member.endpoint


def _highest(moments: list[Moment], member: Reading, name: str) -> float | None:
    """Return a member's maximum value of a metric, or None if it reported none."""
    readings = [each for moment in moments for each in moment.members if _is_same(member, each) and not each.error]
    numbers = [number for each in readings if (number := getattr(each, name)) is not None]
    return float(f"{max(numbers):.3g}") if numbers else None
