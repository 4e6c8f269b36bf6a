"""The statistics, row selection, tables and plot of `python -m bench.kubernetes`."""

from pathlib import Path
from xml.etree import ElementTree

import pytest

from bench.kubernetes import plot, report, rows, tables
from bench.kubernetes.results import METRICS, Results, Row, Spread, format_number

SVG = "{http://www.w3.org/2000/svg}"


def make_row(name: str, kind: str, title: str, **metrics: tuple[list[float], list[float]]) -> Row:
    """Return a row from each metric's values for Quorate and for etcd."""
    row = Row(name, kind, title)
    for side, server in enumerate(("quorate", "upstream")):
        for values in zip(*(pair[side] for pair in metrics.values()), strict=True):
            row.add(server, dict(zip(metrics, values, strict=True)))
    return row


@pytest.fixture
def results() -> Results:
    update = make_row(
        "leader/update/1", "load", "3 members, update",
        rate=([200, 900, 400], [100, 300, 400]), cpu_us=([40, 40, 40], [10, 20, 30]),
    )  # fmt: skip
    pause = make_row("pause/9", "pause", "growing to <9> keys", pause_ms=([10], [40]), noise_ms=([2], [1]))
    pause.samples["quorate"][0]["step_ms"] = 7
    floor = Row("floor/tls", "floor", "round trip", {"floor": [{"rate": 12345}]})
    return Results({"cores": 2}, {row.name: row for row in (floor, update, pause)})


def test_ratios_are_computed_per_round_and_exceed_1_when_quorate_is_better(results: Results) -> None:
    row = results.rows["leader/update/1"]
    assert row.spread("quorate", "rate") == Spread(400, 200, 900, 3)
    # The median of the per-round ratios is 2. Dividing the two servers' medians would give 1.33 instead.
    assert row.ratio("rate") == Spread(2, 1, 3, 3)
    assert row.ratio("cpu_us") == Spread(0.5, 0.25, 0.75, 3)


@pytest.mark.parametrize(
    ("value", "text"), [(0, "0"), (0.01234, "0.012"), (1.234, "1.23"), (99.97, "100"), (123456, "123,000")]
)
def test_numbers_have_three_significant_digits(value: float, text: str) -> None:
    assert format_number(value) == text


def test_benchmark_alternates_which_server_runs_first() -> None:
    order = [server for _, server in rows.turns(3)]
    assert order == ["quorate", "upstream", "upstream", "quorate", "quorate", "upstream"]


def test_row_selection_matches_only_complete_components_of_row_names() -> None:
    assert rows.select(["start", "put/1"]) == ["leader/put/1", "follower/put/1", "start"]
    assert rows.select(["mixed"]) == ["leader/mixed/64", "follower/mixed/64"]
    assert set(rows.select([])) - set(rows.select(["main"])) == {"start", "growth"}
    with pytest.raises(ValueError, match="no row matches 'upd'"):
        rows.select(["upd"])


def test_later_file_replaces_rows(results: Results, tmp_path: Path) -> None:
    first, second = tmp_path / "first.json", tmp_path / "second.json"
    results.save(first)
    assert Results.load([first]) == results
    repeated = make_row("leader/update/1", "load", "3 members, update", rate=([5], [1]))
    Results({}, {repeated.name: repeated}).save(second)
    assert list(Results.load([first, second]).rows.values()) == [
        results.rows["floor/tls"], repeated, results.rows["pause/9"]
    ]  # fmt: skip
    assert sorted(tmp_path.iterdir()) == [first, second]


def test_results_with_backups_have_their_own_table(results: Results, tmp_path: Path) -> None:
    page, plain, with_backups = (tmp_path / name for name in ("page.md", "plain.json", "backups.json"))
    start = "<!-- BEGIN kubernetes -->kept<!-- END kubernetes --><!-- BEGIN kubernetes-backups -->"
    page.write_text(f"{start}<!-- END kubernetes-backups -->")
    results.save(plain)
    Results({"options": {"backups": True}}, results.rows).save(with_backups)
    report.update_page(page, Results.load([with_backups]))
    assert page.read_text().startswith(f"{start}\n\nMedians of 3 rounds")
    with pytest.raises(ValueError, match="only some of the files were measured with --backups"):
        Results.load([plain, with_backups])


def test_cores_are_etcds_busiest_member_divided_by_quorates_busiest_event_loop() -> None:
    row = make_row("put", "load", "put", busiest_member_us=([150], [350]), busiest_main_thread_us=([100], [20]))
    assert "(calculated) |\n|---|--:|\n| put | 3.50 |" in tables.markdown(Results({}, {"put": row}))


def test_terminal_table_is_aligned_within_120_columns() -> None:
    largest = {"rate": 999_000, "cpu_us": 9_990, "p99_ms": 9_990, "rss_mb": 9_990}
    metrics = {metric: ([value] * 3, [value / 2] * 3) for metric, value in largest.items()}
    row = make_row(max(rows.ALL_ROWS, key=len), "load", "", **metrics)
    lines = [tables.terminal_header("load"), *tables.terminal_row(row).splitlines()]
    assert [len(line) for line in lines] == [120] * 4
    assert lines[1].split()[1:4] == ["Quorate", "999,000", "(999,000-999,000)"]
    assert lines[3].split()[:5] == ["ratio", "2.00", "(2.00-2.00)", "0.50", "(0.50-0.50)"]
    assert max(map(len, METRICS.values())) <= len(tables.WIDTHS)


def test_markdown_has_ratios_medians_and_losses(results: Results) -> None:
    lines = tables.markdown(results).splitlines()
    assert "| round trip | 12,300 | - | - |" in lines
    assert "| 3 members, update | 2.00 (1.00-3.00) | 0.50 (0.25-0.75) |" in lines
    assert "| 3 members, update | 400 / 300 | 40.0 / 20.0 | - / - | - / - |" in lines
    assert "| growing to <9> keys | 10.0 / 40.0 | 7.00 / - | 2.00 / 1.00 |" in lines
    assert lines[-2:] == ["|---|---|", "| 3 members, update | CPU µs per operation 0.50 |"]


def test_delays_are_reported_as_latencies_with_ratios(results: Results) -> None:
    results.rows["delay/event"] = make_row("delay/event", "delay", "event", p50_ms=([1], [2]), lag_p50_ms=([4], [1]))
    for text in (tables.markdown(results), tables.summary(results)):
        assert "| event | 2.00 | 0.25 |" in text
        assert "| event | 1.00 / 2.00 | - / - | 4.00 / 1.00 | - / - |" in text


def test_plot_places_ratios_on_a_logarithmic_axis(results: Results) -> None:
    picture = ElementTree.fromstring(plot.svg(results))
    parity = float(picture.find(f"{SVG}line[@class='parity']").get("x1"))

    def bar(series: str) -> list[float]:
        line = picture.find(f"{SVG}g[@class='series {series}']/{SVG}line")
        return [float(line.get(end)) - parity for end in ("x1", "x2")]

    doubling = float(picture.findall(f"{SVG}g/{SVG}circle")[-1].get("cx")) - parity
    assert doubling > 50
    assert bar("rate") == pytest.approx([0, 1.585 * doubling], abs=0.5)
    assert bar("cpu") == pytest.approx([-2 * doubling, -0.415 * doubling], abs=0.5)
    assert bar("other") == pytest.approx([2 * doubling] * 2, abs=0.5)
    assert plot.LEFT < parity - 2 * doubling < parity + 2 * doubling < plot.RIGHT
    assert "pause, growing to <9> keys" in picture.itertext()


def test_plotting_results_without_any_ratio_fails() -> None:
    with pytest.raises(ValueError, match="no ratio"):
        plot.svg(Results())
