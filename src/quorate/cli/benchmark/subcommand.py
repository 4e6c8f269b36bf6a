"""`quorate benchmark`: the benchmarks with etcdctl's connection flags, the ETCDCTL_* variables and `-w json`.

The standalone `quorate-benchmark` keeps the flags of upstream's tool and ignores the environment.
"""

import json
from typing import NoReturn

from quorate.cli.benchmark import commands
from quorate.cli.benchmark.context import Context
from quorate.cli.benchmark.main import Benchmark
from quorate.cli.benchmark.pool import Pool
from quorate.cli.framework.command import Command
from quorate.cli.framework.guide import GuidedProgram
from quorate.cli.framework.process import run_process
from quorate.cli.shared.access import access_of, simple_or_json
from quorate.cli.shared.context import Context as ClusterContext
from quorate.cli.shared.flags import FLAGS_NOTE, GUIDED_FLAGS
from quorate.client.policy import client_limits

_ABOUT = """\
Put load on a cluster, and report throughput and latency. The benchmarks and reports are those of upstream etcd's \
benchmark tool.

Most benchmarks write keys and leave them in the cluster. Do not run them against a cluster in production."""
_EXAMPLES = """\
# 10,000 writes of 256 bytes, from 100 clients on 10 connections
quorate benchmark put --clients=100 --conns=10 --val-size=256

# Linearizable reads of one key, with the report as JSON
quorate benchmark range greeting --clients=100 -w json"""
_DESCRIPTIONS = {
    "put": "Write keys",
    "range": "Read a key or a range of keys",
    "txn-put": "Write keys in transactions",
    "txn-mixed": "Run a mix of read and write transactions",
    "stm": "Run optimistic transactions, optionally inside a lock",
    "watch": "Create watchers, and deliver events to them",
    "watch-get": "Read a key while many watchers catch up",
    "watch-latency": "Measure the time from a write to its watch event",
    "lease-keepalive": "Renew leases",
}
_CONNECTION_FLAGS = {flag.name for flag in GUIDED_FLAGS}

ROOT = commands.ROOT.replace(
    name="quorate benchmark",
    long=_ABOUT,
    example=_EXAMPLES,
    commands=[each.replace(short=_DESCRIPTIONS.get(each.name, each.short)) for each in commands.ROOT.commands],
    flags=[*[flag for flag in commands.GLOBAL_FLAGS if flag.name not in _CONNECTION_FLAGS], *GUIDED_FLAGS],
)


class BenchmarkSubcommand(GuidedProgram, Benchmark):
    """Runs the benchmarks on connections that are configured as etcdctl's are."""

    flags_note = FLAGS_NOTE

    def start(self, command: Command, context: Context) -> None:
        super().start(command, context)
        if context.as_json:
            result = {"benchmark": command.name, "reports": [each.summary() for each in context.reports]}
            print(json.dumps(result | context.json_fields))

    def make_pool(self, context: Context) -> Pool:
        cluster = ClusterContext(context.path)
        cluster.values, cluster.changed = context.values, context.changed
        context.as_json = simple_or_json(cluster)
        access = access_of(cluster)
        limits = client_limits(
            int(access.keepalive_s * 1e9), int(access.keepalive_timeout_s * 1e9), access.max_receive_bytes
        )
        # etcdctl's default timeouts would fail slow requests instead of measuring them, so only given ones apply.
        pool = Pool(list(access.endpoints), access.tls, context.dial_timeout_s, limits)
        if "command-timeout" in context.values:
            pool.timeout_ns = context.number("command-timeout")
        if access.token:
            pool.use_token(access.token)
        pool.user, pool.password = access.user, access.password
        return pool


def main() -> NoReturn:
    run_process(BenchmarkSubcommand(ROOT).run)
