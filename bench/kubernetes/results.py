"""The results of a run, their JSON file and their statistics."""

import json
import math
import os
import platform
import re
import statistics
import subprocess
import time
from collections.abc import Iterable, Sequence
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import Any, NamedTuple

Sample = dict[str, Any]
"""One server's figures in one round, by metric. A pause also lists Quorate's longest "steps"."""

SERVERS = {"quorate": "Quorate", "upstream": "etcd"}
LABELS = {
    "rate": "per second",
    "cpu_us": "CPU µs per operation",
    "p50_ms": "p50 ms",
    "p99_ms": "p99 ms",
    "lag_p50_ms": "lag p50 ms",
    "lag_p99_ms": "lag p99 ms",
    "rss_mb": "resident MB",
    "anon_mb": "anonymous MB",
    "start_s": "start s",
    "start_cpu_s": "start CPU s",
    "pause_ms": "longest pause ms",
    "step_ms": "longest step ms",
    "noise_ms": "timer noise ms",
}
METRICS = {
    "floor": ("rate", "p50_ms", "p99_ms"),
    "load": ("rate", "cpu_us", "p99_ms", "rss_mb"),
    "delay": ("p50_ms", "p99_ms", "lag_p50_ms", "lag_p99_ms"),
    "memory": ("rss_mb", "anon_mb"),
    "start": ("start_s", "start_cpu_s", "rss_mb", "anon_mb"),
    "growth": ("cpu_us", "start_s", "rss_mb", "anon_mb"),
    "pause": ("pause_ms", "step_ms", "noise_ms"),
}
"""The metrics that the tables show for each kind of row."""


class Spread(NamedTuple):
    """The median and the range of a figure over the rounds."""

    median: float
    low: float
    high: float
    rounds: int

    @classmethod
    def of(cls, values: Sequence[float]) -> Spread | None:
        """Summarize the values, or return None if there are none."""
        return cls(statistics.median(values), min(values), max(values), len(values)) if values else None


@dataclass
class Row:
    """The samples of one row, by server and round. The floor has the single server "floor"."""

    name: str
    kind: str
    title: str
    samples: dict[str, list[Sample]] = field(default_factory=dict)

    def add(self, server: str, sample: Sample) -> None:
        """Record a server's next round."""
        self.samples.setdefault(server, []).append(sample)

    def values(self, server: str, metric: str) -> list[float]:
        """Return a server's figure in each round."""
        return [sample[metric] for sample in self.samples.get(server, []) if metric in sample]

    def spread(self, server: str, metric: str) -> Spread | None:
        """Summarize a server's figure."""
        return Spread.of(self.values(server, metric))

    def ratio(self, metric: str) -> Spread | None:
        """Summarize the ratios of the rounds. A ratio above 1 favors Quorate.

        The two samples of a round are adjacent in time, so their ratio cancels slow changes in the machine's speed.
        """
        if metric == "noise_ms":  # a property of the machine
            return None
        pairs = zip(self.values("quorate", metric), self.values("upstream", metric), strict=False)
        return Spread.of(
            [quorate / upstream if metric == "rate" else upstream / quorate for quorate, upstream in pairs]
        )

    def break_even_cores(self) -> Spread | None:
        """Summarize the cores for each member above which etcd's peak rate is higher, if etcd scales perfectly.

        Quorate's rate ends where its busiest event loop fills a core, and etcd's where its busiest member fills all.
        """
        loops, members = self.values("quorate", "busiest_main_thread_us"), self.values("upstream", "busiest_member_us")
        return Spread.of([member / loop for loop, member in zip(loops, members, strict=False)])


@dataclass
class Results:
    """The rows by name, and a description of the run."""

    about: dict[str, Any] = field(default_factory=dict)
    rows: dict[str, Row] = field(default_factory=dict)

    @property
    def has_backups(self) -> bool:
        """Whether Quorate ran with backups."""
        return bool(self.about.get("options", {}).get("backups"))

    def of_kind(self, kind: str) -> list[Row]:
        """Return the rows of one kind, in the order of the run."""
        return [row for row in self.rows.values() if row.kind == kind]

    def save(self, path: Path) -> None:
        """Replace the file atomically, so that an interrupted run leaves valid JSON."""
        partial = path.with_name(f"{path.name}.partial")
        try:
            rows = [asdict(row) for row in self.rows.values()]
            partial.write_text(json.dumps({"about": self.about, "rows": rows}, indent=1) + "\n")
            partial.replace(path)
        finally:
            partial.unlink(missing_ok=True)

    @classmethod
    def load(cls, paths: Iterable[Path]) -> Results:
        """Merge files. A row of a later file replaces the row of the same name."""
        results = cls()
        for path in paths:
            saved = json.loads(path.read_text())
            results.about = results.about or saved["about"]
            if cls(saved["about"]).has_backups != results.has_backups:
                raise ValueError(f"cannot merge {path}: only some of the files were measured with --backups")
            results.rows.update({row["name"]: Row(**row) for row in saved["rows"]})
        return results


def cpu_model() -> str:
    """Return this machine's CPU model. A hypervisor may shorten the name, so the family and model numbers follow."""
    fields = dict(re.findall(r"^(.+?)\s*: (.*)$", Path("/proc/cpuinfo").read_text(), re.MULTILINE))
    name: str = fields.get("model name", platform.machine())
    return f"{name} (family {fields['cpu family']}, model {fields['model']})" if "cpu family" in fields else name


def describe_machine() -> dict[str, Any]:
    """Return when and where this run takes place."""
    return {
        "date": time.strftime("%FT%TZ", time.gmtime()),
        "platform": platform.platform(),
        "cpu": cpu_model(),
        "cores": len(os.sched_getaffinity(0)),
    }


def describe_python(command: Sequence[str]) -> str:
    """Return the version of the interpreter of a Quorate command, and whether its build is profile-optimized."""
    python = Path(command[0]).with_name("python")
    if not python.exists():
        return "an unknown Python"
    script = "import platform, sysconfig; print(platform.python_version(), sysconfig.get_config_var('CONFIG_ARGS'))"
    version, _, options = subprocess.check_output([python, "-c", script], text=True).partition(" ")
    return f"Python {version} {'with' if '--enable-optimizations' in options else 'without'} `--enable-optimizations`"


def format_number(value: float) -> str:
    """Round to three significant digits, but to at most three decimals."""
    rounded = float(f"{value:.3g}")
    decimals = 2 - math.floor(math.log10(rounded)) if rounded else 0
    return f"{rounded:,.{min(max(decimals, 0), 3)}f}"


def format_spread(spread: Spread | None, ratio: bool = False) -> str:
    """Return "median (min-max)", or only the figure of a single round."""
    if spread is None:
        return "-"
    median, low, high = (f"{value:.2f}" if ratio else format_number(value) for value in spread[:3])
    return f"{median} ({low}-{high})" if spread.rounds > 1 else median
