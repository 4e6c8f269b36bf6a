"""Runs the same workload on upstream etcd and Quorate, and compares their /metrics."""

import urllib.request

import pytest

from quorate.http.collect import FAMILIES
from tests.compat.http.scrape import Family, scrape
from tests.support.oracle import Member, running

pytestmark = [pytest.mark.tier("ci"), pytest.mark.process]

QUORATE_PREFIXES = ("quorate_", "python_")

# Labels whose values identify the member or its build, and are not compared.
IDENTITY = {"Local", "Remote", "server_id", "server_version", "server_go_version", "version", "cluster_version"}

# Metrics whose values depend on timing or on the storage implementation, and are not compared.
VALUES_NOT_COMPARED = {
    "etcd_debugging_disk_backend_commit_rebalance_duration_seconds",
    "etcd_debugging_disk_backend_commit_spill_duration_seconds",
    "etcd_debugging_disk_backend_commit_write_duration_seconds",
    "etcd_debugging_mvcc_db_compaction_last",
    "etcd_disk_backend_commit_duration_seconds",
    "etcd_disk_wal_fsync_duration_seconds",
    "etcd_disk_wal_write_duration_seconds",
    "etcd_disk_wal_write_bytes_total",  # Encoded WAL entries have different sizes in Quorate and upstream.
    "etcd_mvcc_db_open_read_transactions",
    "etcd_mvcc_db_total_size_in_bytes",  # A new database file has fewer pages in Quorate than in upstream.
    "etcd_mvcc_db_total_size_in_use_in_bytes",
    # The bytes sent include a snapshot download, whose size depends on the size of the database file.
    "etcd_network_client_grpc_sent_bytes_total",
    "grpc_server_msg_sent_total",  # tests/compat/gateway/test_settings.py compares this metric.
    "os_fd_limit",
    "os_fd_used",
    "promhttp_metric_handler_requests_in_flight",
}


def run_workload(member: Member) -> None:
    """Send requests of every kind. The responses are ignored, because only the metrics are compared."""

    def ctl(*args: str, stdin: str | None = None) -> None:
        member.etcdctl(*args, stdin=stdin)

    ctl("put", "a", "1")
    ctl("put", "a", "2", "--prev-kv")
    ctl("put", "b", "3")
    ctl("put", "no-lease", "x", "--lease=77")
    ctl("get", "a")
    ctl("get", "a", "--rev=1000")
    ctl("get", "", "--prefix", "--consistency=s")
    ctl("del", "b")
    ctl("put", "c", "d")
    ctl("txn", stdin="\nput x y\nput z y\n\n\n")
    ctl("lease", "grant", "100")
    ctl("lease", "revoke", "12345")
    ctl("compaction", "3")
    ctl("compaction", "3")
    ctl("alarm", "list")
    ctl("role", "add", "r")
    ctl("user", "add", "u:p")
    ctl("member", "list")
    ctl("endpoint", "status")
    ctl("endpoint", "hashkv")
    ctl("defrag")
    ctl("snapshot", "save", f"{member.owned}/s.db")


@pytest.fixture(scope="module")
def scrapes() -> tuple[dict[str, Family], dict[str, Family]]:
    """The metrics of upstream and of Quorate after the workload."""
    found = []
    for kind in ("upstream", "quorate"):
        with running(kind, flags=["--metrics=extensive"]) as member:
            run_workload(member)
            urllib.request.urlopen(f"{member.url}/metrics", timeout=20).read()
            found.append(scrape(member.url))
    return found[0], found[1]


def test_every_upstream_metric_exists_with_same_type_and_help(
    scrapes: tuple[dict[str, Family], dict[str, Family]],
) -> None:
    upstream, quorate = scrapes
    texts = [{name: (one.kind, one.help) for name, one in each.items()} for each in (upstream, quorate)]
    assert texts[0] == {name: text for name, text in texts[1].items() if name in upstream}
    more = {name for name in set(quorate) - set(upstream) if not name.startswith(QUORATE_PREFIXES)}
    assert more == set()
    assert set(quorate) <= set(FAMILIES)


def _shape(family: Family) -> set[tuple[str, tuple[tuple[str, str], ...]]]:
    """Return the series names and labels of a family, without the label values that identify the member."""
    return {
        (name, tuple((key, "" if key in IDENTITY else text) for key, text in labels)) for name, labels in family.samples
    }


def test_every_upstream_series_exists_with_same_labels_and_buckets(
    scrapes: tuple[dict[str, Family], dict[str, Family]],
) -> None:
    upstream, quorate = scrapes
    for name, family in upstream.items():
        missing = _shape(family) - _shape(quorate[name])
        assert missing == set(), name


def test_series_are_in_same_order_as_upstream(scrapes: tuple[dict[str, Family], dict[str, Family]]) -> None:
    upstream, quorate = scrapes
    assert [name for name in quorate if name in upstream] == list(upstream)
    for name, family in upstream.items():
        if name in ("etcd_server_apply_duration_seconds", "grpc_server_handled_total") or name.startswith("grpc_"):
            order = list(family.samples)
            assert [one for one in quorate[name].samples if one in family.samples] == [
                one for one in order if one in quorate[name].samples
            ]


def _counts(families: dict[str, Family]) -> dict[tuple[str, tuple[tuple[str, str], ...]], float]:
    """Return the values that depend only on the workload: counters, gauges and histogram counts."""
    counts = {}
    for name, family in families.items():
        if name.startswith(("go_", "process_", *QUORATE_PREFIXES)) or name in VALUES_NOT_COMPARED:
            continue
        for (series, labels), number in family.samples.items():
            if series.endswith(("_bucket", "_sum")) and family.kind == "histogram":
                continue
            if any(
                text.startswith(("v3lockpb", "v3electionpb")) or key in IDENTITY - {"version"} for key, text in labels
            ):
                continue
            counts[series, labels] = number
    return counts


def test_metric_values_match_upstream_after_same_workload(scrapes: tuple[dict[str, Family], dict[str, Family]]) -> None:
    upstream, quorate = (_counts(one) for one in scrapes)
    different = {
        series: (number, quorate.get(series)) for series, number in upstream.items() if quorate.get(series) != number
    }
    assert different == {}
