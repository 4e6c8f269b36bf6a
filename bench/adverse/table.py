"""The Markdown table of a run, and the rule by which Quorate loses a row."""

from bench.kubernetes.results import Results, Row, Spread, format_number

UPSTREAM = "etcd"
LEAST_NOISE = 0.05  # of a rate; a few rounds can agree by chance
COLUMNS = {
    "failed": "Failed requests",
    "elections": "Elections",
    "rate": "Requests per second",
    "p99_ms": "p99 ms",
    "max_ms": "Slowest ms",
    "read_mb": "MB read",
    "peak_mib": "Peak MiB",
    "killed": "Killed",
}
COUNTS = {"failed": "failed requests", "elections": "elections", "snapshots": "snapshots"}
DISASTERS = {"killed": "killed", "behind": "catching up"}
LEGEND = """\
A cell is the median (min-max) of the rounds. MB read is the sum of the members, and peak MiB is the most anonymous
memory of one member. **Loses** marks a median of failed requests, elections, snapshots or rate that is worse than
etcd's worst round, for the rate by more than {noise:.0%}. It also marks a killed member or a follower that stays behind
in more rounds than with etcd."""


def rate_noise(results: Results) -> float:
    """Return the share by which a healthy cluster's rate has deviated from its median."""
    healthy = results.rows.get("healthy")
    spreads = [healthy.spread(server, "rate") for server in healthy.samples] if healthy else []
    return max([LEAST_NOISE, *((s.high - s.low) / 2 / s.median for s in spreads if s and s.median)])


def losses(row: Row, server: str, noise: float) -> list[str]:
    """Return the figures in which a server is worse than etcd, beyond the noise."""
    lost = []
    for metric, label in COUNTS.items():
        own, upstream = row.spread(server, metric), row.spread(UPSTREAM, metric)
        if own and upstream and own.median > upstream.high:
            lost.append(label)
    own, upstream = row.spread(server, "rate"), row.spread(UPSTREAM, "rate")
    if own and upstream and own.median < upstream.low * (1 - noise):
        lost.append("rate")
    for metric, label in DISASTERS.items():
        if sum(map(bool, row.values(server, metric))) > sum(map(bool, row.values(UPSTREAM, metric))):
            lost.append(label)
    return lost


def cell(spread: Spread | None) -> str:
    if spread is None:
        return "-"
    median, low, high = (f"{value:,.0f}" if value == int(value) else format_number(value) for value in spread[:3])
    return median if low == high else f"{median} ({low}-{high})"


def notes(row: Row, server: str, noise: float) -> str:
    """Return what a line says besides its columns. A round without a result is never left out silently."""
    found = []
    if server != UPSTREAM and (lost := losses(row, server, noise)):
        found.append(f"**Loses**: {', '.join(lost)}")
    for outcome in ("skipped", "error"):
        reasons = (str(reason).partition("\n")[0][:120].replace("|", "/") for reason in row.values(server, outcome))
        found += [f"**{outcome.capitalize()}**: {reason}" for reason in dict.fromkeys(reasons)]
    if behind := row.values(server, "behind"):
        found.append(f"Snapshots: {cell(row.spread(server, 'snapshots'))}")
        if not all(behind):
            found.append(f"Caught up in {cell(row.spread(server, 'catch_up_s'))} s")
        if any(behind):
            found.append(f"Did not catch up in {sum(behind):.0f} of {len(behind)} rounds")
    return ". ".join(found)


def markdown(results: Results) -> str:
    """Return a table with a line for each condition and server, and its legend."""
    noise = rate_noise(results)
    lines = [["Condition", "Server", *COLUMNS.values(), "Notes"], ["---", "---", *["--:"] * len(COLUMNS), "---"]]
    for row in results.rows.values():
        for number, server in enumerate(row.samples):
            cells = [cell(row.spread(server, metric)) for metric in COLUMNS]
            lines.append(["" if number else row.title, server, *cells, notes(row, server, noise)])
    return "".join(f"| {' | '.join(line)} |\n" for line in lines) + "\n" + LEGEND.format(noise=noise)
