"""Tests that a new measurement reaches bench/results.md, and from there the README, the manual and its chart."""

import platform
import re
import shutil
import sys
from pathlib import Path

from bench.kubernetes.report import update_page
from bench.kubernetes.results import Results, Row, cpu_model, describe_python
from tests.support.oracle import ROOT, run

BEGIN, END = "<!-- BEGIN kubernetes -->", "<!-- END kubernetes -->"


def test_report_replaces_only_the_main_table_and_names_the_cpu_and_the_interpreter(tmp_path: Path) -> None:
    original = (ROOT / "bench/results.md").read_text()
    page = tmp_path / "results.md"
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


def test_headline_figures_follow_new_measurements(tmp_path: Path) -> None:
    outputs = ("README.md", "docs/concepts/performance.md", "docs/deploy/sizing.md", "docs/pictures/throughput.svg")
    for name in (*outputs, "bench/results.md", "tools/gen_chart.py", "tools/generated.py"):
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(ROOT / name, tmp_path / name)
    tables = tmp_path / "bench/results.md"
    titles = re.findall(r"^\| (3 members.*?) \|", tables.read_text(), re.MULTILINE)
    for backups, rate in ((False, 7000), (True, 4000)):
        results = Results({"cores": 8, "cpu": "a CPU", "options": {"backups": backups}})
        for title in titles:
            samples = {"quorate": [{"rate": rate if "64" in title else 500}], "upstream": [{"rate": 1000}]}
            results.rows[title] = Row(title, "load", title, samples)
        update_page(tables, results)
    tables.write_text(
        re.sub(r"(\| CPU of all members and agents, cores) .*", r"\1 | 0.50 | 4.00 |", tables.read_text())
    )

    done = run(sys.executable, str(tmp_path / "tools/gen_chart.py"), env={"PYTHONPATH": "src:."}, cwd=ROOT)
    assert done.returncode == 0, done.stderr
    readme, page, sizing, chart = ((tmp_path / name).read_text().replace("\n", " ") for name in outputs)
    for text in ("has 7.0 times", "and 0.5 times", "share 8 cores"):
        assert text in page
    assert "| Updates, 64 in flight | 7,000 | 1,000 |" in page
    assert "reach 4.0 times" in page
    assert "needs 12% of the CPU time" in readme
    assert "cores | 0.50 | 4.00 |" in sizing
    assert ">7,000<" in chart
