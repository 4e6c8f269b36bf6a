"""Latency and throughput reports in the format of etcd's pkg/report. Times are in seconds."""

import json
import os
import time
from array import array
from bisect import bisect_right
from collections import Counter
from statistics import fmean

from quorate.base.gotext import format_duration

PERCENTILES = (10.0, 25.0, 50.0, 75.0, 90.0, 95.0, 99.0, 99.9)
BAR = "∎"
BAR_LENGTH = 40
BUCKETS = 10


def go_float(value: float, precise: bool) -> str:
    """Format a number with %4.4f, or if `precise` with Go's %g: all digits, and an exponent from one million up."""
    if not precise:
        return f"{value:4.4f}"
    for places in range(17):
        text = f"{value:.{places}e}"
        if float(text) == value:
            break
    return text if abs(value) >= 1e6 or 0 < abs(value) < 1e-4 else repr(value).removesuffix(".0")


class LatencyReport:
    """Collects the latencies and errors of one kind of operation, from its creation until `finish`."""

    def __init__(self, operation: str, precise: bool = False, sample: bool = False) -> None:
        self.operation = operation
        self.latencies = array("d")
        self.errors: Counter[str] = Counter()
        self.total = 0.0
        self._precise = precise
        self._seconds: dict[int, list[float]] | None = {} if sample else None
        self._began = time.perf_counter()
        self._clock = time.time() - self._began

    def add(self, began: float, ended: float) -> None:
        """Record a success. Both times come from time.perf_counter."""
        self.latencies.append(ended - began)
        if self._seconds is not None:
            self._seconds.setdefault(int(began + self._clock), []).append(ended - began)

    def fail(self, text: str) -> None:
        self.errors[text] += 1

    def finish(self) -> None:
        self.total = time.perf_counter() - self._began

    @property
    def per_second(self) -> float:
        return len(self.latencies) / self.total

    def text(self) -> str:
        """Return the report. It begins with an empty line."""
        ordered = sorted(self.latencies)
        out = ""
        if ordered:
            average, deviation = _mean_and_stddev(ordered)
            rows = (("Total", self.total), ("Slowest", ordered[-1]), ("Fastest", ordered[0]))
            out = "\nSummary:\n"
            for name, value in (*rows, ("Average", average), ("Stddev", deviation)):
                out += f"  {name}:\t{self._secs(value)}.\n"
            out += f"  Requests/sec:\t{go_float(self.per_second, self._precise)}\n"
            out += self._histogram(ordered) + self._distribution(ordered) + self._samples()
        if self.errors:
            out += "\nError distribution:\n" + "".join(f"  [{count}]\t{text}\n" for text, count in self.errors.items())
        return out

    def summary(self) -> dict[str, object]:
        """Return the report for `-w json`. As in the text, a percentile is left out if there are too few requests."""
        ordered = sorted(self.latencies)
        latency: dict[str, float] = {}
        if ordered:
            mean, stddev = _mean_and_stddev(ordered)
            latency = {"min": ordered[0], "mean": mean, "max": ordered[-1], "stddev": stddev}
            latency |= {f"p{at:g}": value for at, value in zip(PERCENTILES, percentiles(ordered), strict=True) if value}
        summary: dict[str, object] = {
            "operation": self.operation,
            "succeeded": len(ordered),
            "errors": dict(self.errors),
            "total_seconds": self.total,
            "requests_per_second": self.per_second,
            "latency_seconds": latency,
        }
        if self._seconds is not None:
            summary["samples"] = [
                {"unix_second": at, "succeeded": len(one), "min": min(one), "mean": fmean(one), "max": max(one)}
                for at, one in sorted(self._seconds.items())
            ]
        return summary

    def _secs(self, value: float) -> str:
        return f"{go_float(value, self._precise)} secs"

    def _histogram(self, ordered: list[float]) -> str:
        step = (ordered[-1] - ordered[0]) / BUCKETS
        bounds = [ordered[0] + step * index for index in range(BUCKETS)] + [ordered[-1]]
        ends = [bisect_right(ordered, bound) for bound in bounds[:-1]] + [len(ordered)]
        counts = [end - start for start, end in zip([0, *ends], ends, strict=False)]
        most = max(counts)
        out = "\nResponse time histogram:\n"
        for bound, count in zip(bounds, counts, strict=True):
            out += f"  {go_float(bound, self._precise)} [{count}]\t|{BAR * (count * BAR_LENGTH // most)}\n"
        return out

    def _distribution(self, ordered: list[float]) -> str:
        out = "\nLatency distribution:\n"
        for percent, value in zip(PERCENTILES, percentiles(ordered), strict=True):
            if value > 0:
                out += f"  {percent:g}% in {self._secs(value)}.\n"
        return out

    def _samples(self) -> str:
        if self._seconds is None:
            return ""
        out = "\nSample in one second (unix latency throughput):\n"
        out += "UNIX-SECOND,MIN-LATENCY-MS,AVG-LATENCY-MS,MAX-LATENCY-MS,AVG-THROUGHPUT\n"
        for second in range(min(self._seconds), max(self._seconds) + 1):
            found = self._seconds.get(second, [])
            shown = (min(found), sum(found) / len(found), max(found)) if found else (0.0, 0.0, 0.0)
            out += f"{second},{','.join(format_duration(int(each * 1e9)) for each in shown)},{len(found)}\n"
        return out + "\n"

    def write_perfdash(self) -> str:
        """Write the percentiles for perfdash into $ARTIFACTS or ./_artifacts, and return the file's path."""
        found = dict(zip(PERCENTILES, percentiles(sorted(self.latencies)), strict=True))
        data = {f"Perc{percent:.0f}": round(found[percent] * 1000, 4) for percent in (50.0, 90.0, 99.0)}
        item = {"data": data, "labels": {"Operation": self.operation.upper()}, "unit": "ms"}
        folder = os.environ.get("ARTIFACTS") or "./_artifacts"
        os.makedirs(folder, exist_ok=True)
        stamp = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
        path = os.path.join(folder, f"EtcdAPI_benchmark_{self.operation}_{stamp}.json")
        with open(path, "w") as file:
            file.write(json.dumps({"version": "v1", "dataItems": [item]}, indent=2))
        return path


def _mean_and_stddev(values: list[float]) -> tuple[float, float]:
    mean = sum(values) / len(values)
    return mean, (sum([(each - mean) ** 2 for each in values]) / len(values)) ** 0.5


def percentiles(ordered: list[float]) -> list[float]:
    """Return the values at PERCENTILES, computed as etcd does. A value is 0 if there are too few samples."""
    found: list[float] = []
    count = len(ordered)
    for at, value in enumerate(ordered):
        if len(found) == len(PERCENTILES):
            break
        if at * 100.0 / count >= PERCENTILES[len(found)]:
            found.append(value)
    return found + [0.0] * (len(PERCENTILES) - len(found))
