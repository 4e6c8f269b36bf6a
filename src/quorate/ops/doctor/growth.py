"""The check for prefixes that --limit-prefix-growth limits, or is about to."""

from quorate.ops.doctor.finding import ERROR, WARNING, Found
from quorate.ops.probe.autopilot import PREFIX_BYTES, PREFIX_LIMITED
from quorate.ops.probe.state import ClusterState

_ADVICE = "Stop the client and delete its keys, or raise --quota-backend-bytes."


def prefix_growth(state: ClusterState) -> Found:
    """The leader's warning or, if that could not be read, what the metrics say without naming a key."""
    states = {name for each in state.answering() if each.metrics for name in each.metrics.parts(PREFIX_BYTES, "state")}
    if warning := state.prefix_warning:
        yield ERROR if warning.kind == PREFIX_LIMITED else WARNING, warning.text, _ADVICE
    elif states:
        advice = (
            "To see the prefix, read the server logs, or run doctor with the root role while the leader has "
            f"--limit-prefix-growth. {_ADVICE}"
        )
        if "limited" in states:
            yield ERROR, "new keys under a prefix are refused", advice
        else:
            yield WARNING, "new keys under a prefix will be refused if it keeps growing", advice
