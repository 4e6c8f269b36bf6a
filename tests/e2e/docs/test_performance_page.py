"""Tests that the benchmark's report generator can update the main table of docs/concepts/performance.md."""

import platform
import sys
from pathlib import Path

from bench.kubernetes.report import update_page
from bench.kubernetes.results import Results, Row, cpu_model, describe_python
from tests.support.oracle import ROOT

BEGIN, END = "<!-- BEGIN kubernetes -->", "<!-- END kubernetes -->"


def test_report_replaces_only_the_main_table_and_names_the_cpu_and_the_interpreter(tmp_path: Path) -> None:
    original = (ROOT / "docs/concepts/performance.md").read_text()
    page = tmp_path / "performance.md"
    page.write_text(original)
    samples = {
        "quorate": [{"rate": rate, "cpu_us": 10, "p99_ms": 1, "rss_mb": 100} for rate in (200, 600)],
        "upstream": [{"rate": 200, "cpu_us": 25, "p99_ms": 2, "rss_mb": 300}] * 2,
    }
    about = {"cores": 2, "cpu": cpu_model(), "python": describe_python([sys.executable]), "etcd": "etcd"}
    update_page(page, Results(about, {"put": Row("put", "load", "put", samples)}))
    before, after = original.partition(BEGIN)[0], original.partition(END)[2]
    assert page.read_text().startswith(f"{before}{BEGIN}\n\nMedians of 2 rounds, on 2 cores of {cpu_model()}.\n")
    assert f"\nQuorate on Python {platform.python_version()} with" in page.read_text()
    assert page.read_text().endswith(
        f"--:|\n| put | 400 / 200 | 2.00 (1.00-3.00) | 2.50 | 1.00 / 2.00 | 100 / 300 |\n\n{END}{after}"
    )
