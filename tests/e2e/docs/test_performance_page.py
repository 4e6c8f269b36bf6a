"""Tests that the benchmark's report generator can update the main table of docs/concepts/performance.md."""

from pathlib import Path

from bench.kubernetes.report import BEGIN, END, update_page
from bench.kubernetes.results import Results, Row, cpu_model
from tests.support.oracle import ROOT


def test_report_replaces_only_the_main_table_and_names_the_cpu(tmp_path: Path) -> None:
    original = (ROOT / "docs/concepts/performance.md").read_text()
    page = tmp_path / "performance.md"
    page.write_text(original)
    samples = {
        "quorate": [{"rate": rate, "p99_ms": 1, "rss_mb": 100} for rate in (200, 600)],
        "upstream": [{"rate": 200, "p99_ms": 2, "rss_mb": 300}] * 2,
    }
    update_page(page, Results({"cores": 2, "cpu": cpu_model()}, {"put": Row("put", "load", "put", samples)}))
    before, after = original.partition(BEGIN)[0], original.partition(END)[2]
    assert page.read_text().startswith(f"{before}{BEGIN}\n\nMedians of 2 rounds, on 2 cores of {cpu_model()}.\n")
    assert page.read_text().endswith(
        f"--:|\n| put | 400 / 200 | 2.00 (1.00-3.00) | 1.00 / 2.00 | 100 / 300 |\n\n{END}{after}"
    )
