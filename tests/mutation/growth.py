"""Mutations of --limit-prefix-growth."""

from typing import Final

from tests.mutation.fault import Edit, Fault, Seeds, Suite

_GATE: Final = "server/autopilot/create_gate.py"
_LEADER: Final = "server/autopilot/growth.py"
_RULE: Final = "server/autopilot/growth_rule.py"
_SAMPLE: Final = "mvcc/record_sample.py"
_UNIT: Final = "tests/unit/server/test_growth_rule.py"
_SIM: Final = "tests/sim/test_prefix_growth.py"

GROWTH: Final = (
    Fault(
        "limit-without-growth",
        "As in 0.3.0, the prefix of the newest keys is limited although the database does not grow.",
        Seeds(1, "--scenario harm"),
        (Edit(_RULE, " and suspect.prefix in peaking and _fills(suspect, usage)", ""),),
    ),
    Fault(
        "limit-without-read-index",
        "A lagging member refuses an update.",
        Suite(f"{_SIM} -k lagging"),
        (
            Edit(
                _GATE,
                "self._reads.linearizable(partial(self._confirmed, connection, held))",
                "self._confirmed(connection, held, None)",
            ),
        ),
    ),
    Fault(
        "limit-reorders-writes",
        "A write overtakes a held write of its connection.",
        Suite(f"{_SIM} -k lagging"),
        (Edit(_GATE, "if not suspect and connection not in self._held:", "if not suspect:"),),
    ),
    Fault(
        "limit-ignores-compares",
        "A put in a branch that is not taken is refused.",
        Suite(f"{_SIM} -k only_creates"),
        (Edit(_GATE, "[key for op in planning.steps.ops for key in _put_keys(op.request_put)]", "_put_keys(request)"),),
    ),
    Fault(
        "limit-misses-nested",
        "A nested transaction bypasses the limit.",
        Suite(f"{_SIM} -k only_creates"),
        (Edit(_GATE, 'op.request_txn if op.HasField("request_txn") else ', ""),),
    ),
    Fault(
        "limit-never-expires",
        "A limit stays under a leader that cannot lift it.",
        Suite(f"{_SIM} -k expires"),
        (Edit(_GATE, "self.accept([])", "pass"),),
    ),
    Fault(
        "limit-not-inherited",
        "A new leader forgets the limits.",
        Suite(f"{_SIM} -k rolling"),
        (Edit(_LEADER, "GrowthRule(self._prefixes)", "GrowthRule([])"),),
    ),
    Fault(
        "limit-defragments-forever",
        "Members are defragmented again and again under a limit.",
        Suite(f"{_SIM} -k endless"),
        (Edit(_LEADER, "report.size, report.deleted = report.in_use, 0", "pass"),),
    ),
    Fault(
        "limit-ignores-overhead",
        "The unused part of each page does not count as live data.",
        Suite(f"{_SIM} -k pages_badly"),
        (Edit(_LEADER, "OVERHEAD_MAX: Final = 3.0", "OVERHEAD_MAX: Final = 1.0"),),
    ),
    Fault(
        "limit-counts-history",
        "History counts as live data.",
        Suite(f"{_SIM} -k history"),
        (Edit(_SAMPLE, "return live, ", "return self._picks, "),),
    ),
    Fault(
        "limit-on-oldest-keys",
        "The largest prefix is limited instead of the growing one.",
        Suite(f"{_UNIT} -k largest"),
        (Edit(_RULE, "-pick.created", "pick.created"),),
    ),
    Fault(
        "limit-on-leases",
        "Kubernetes' leases are limited.",
        Suite(f"{_UNIT} -k never_limited"),
        (Edit(_RULE, " or is_kubernetes_lease(prefix)", ""),),
    ),
)
