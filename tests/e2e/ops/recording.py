"""Waits for the samples of a recorder."""

from quorate.ops.probe.recorder import Moment, Recorder


async def settled(recording: Recorder, members: int) -> Moment:
    """Return the first sample in which every member has responded or timed out."""
    moment = await recording.next()
    while len(moment.members) < members or moment.loading:
        moment = await recording.next(moment)
    return moment
