"""Runs the second part of `python -m bench.cluster` on a few made-up objects, so that it needs no Kubernetes."""

import base64
import json
import shutil
import sys

import pytest

from bench.cluster.dataset import RECORDING, SNAPSHOT
from quorate.client import BlockingClient
from tests.support.oracle import ROOT, run, running

pytestmark = [
    pytest.mark.tier("release"),
    pytest.mark.skipif(sys.platform != "linux" or not shutil.which("go"), reason="the benchmark needs Linux and Go"),
]
OBJECTS = ("minions/node-0", "leases/kube-node-lease/node-0", "namespaces/team-0", "pods/team-0/app")


def test_real_rates_run_on_copies_of_the_objects_with_every_disturbance(tmp_path):
    with running("upstream") as member, BlockingClient(member.endpoint) as client:
        for key in OBJECTS:
            client.put(f"/registry/{key}", "object")
        client.snapshot(tmp_path / SNAPSHOT)
    value = base64.b64encode(b"pod").decode()
    operations = ("put", "get", "conflict", "revision", "put", "delete")
    steps = [{"op": op, "key": "/registry/pods/recorded/app", "value": value} for op in operations]
    steps.append({"op": "put", "key": "/registry/events/recorded/app", "value": value, "leased": True})
    watched = [f"/registry/{resource}/" for resource in ("pods", "leases", "minions")]
    recorded = {"namespace": "recorded", "pods": 1, "steps": steps, "watched": watched}
    (tmp_path / RECORDING).write_text(json.dumps(recorded))

    options = (f"--data={tmp_path}", "--server=quorate", "--scale=0.1", "--minutes=0.5", "--step-seconds=0")
    done = run(sys.executable, "-m", "bench.cluster", "rates", *options, cwd=ROOT, timeout=170)
    assert done.returncode == 0, done.stdout + done.stderr
    rows = json.loads((tmp_path / "rates.json").read_text())["results"]["quorate"]
    assert set(rows) >= {"whole run", "cache fill", "compaction", "killed leader", "before the kill"}
    assert 0 < rows["daily verification"]["seconds"] < 20, "it has ended before the kill"
    assert rows["whole run"]["rate"] == pytest.approx(500 / 10 + 500 / 300 + 5 * len(steps), rel=0.2)
    assert rows["whole run"]["event_p99_ms"] > 0
    assert "Busiest event loop, cores" in done.stdout
