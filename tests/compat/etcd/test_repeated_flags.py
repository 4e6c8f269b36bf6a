"""A flag that is given more than once has the same value as in upstream's programs."""

import re
import shutil
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from quorate.cli.etcd.flags import FLAGS, GATES, OWN, REMOVED
from quorate.cli.etcd.proxies.commands import PROXIES
from quorate.cli.etcdctl.commands import ROOT as ETCDCTL
from quorate.cli.etcdutl.commands import ROOT as ETCDUTL
from quorate.cli.framework.command import Command, flags_of
from quorate.cli.framework.flags import FlagSet
from tests.compat.etcd.commands import lines
from tests.support.oracle import QUORATE_ETCDCTL, Member, run, running, upstream_binary
from tests.support.ports import free_port

pytestmark = [pytest.mark.tier("ci"), pytest.mark.process]

UPSTREAM_FLAGS = [flag for flag in FLAGS.values() if flag.section != OWN and flag.name not in REMOVED]


def assert_same_settings(member: Member) -> None:
    """Start the member as etcd and as Quorate, and compare the settings that both log."""
    found = []
    for member.kind in ("upstream", "quorate"):
        member.start(wait=False).wait_for_log("ready to serve client requests")
        member.kill()
        (settings,) = (line for line in lines(member.log()) if line["msg"] == "starting an etcd server")
        logged = {name: on == "true" for name, on in re.findall(r"(\w+)=(\w+)", str(settings.pop("feature-gates")))}
        found.append(settings | GATES | logged)
        shutil.rmtree(member.data_dir)
        Path(member.log_path).unlink()
    upstream, quorate = found
    names = (upstream.keys() & quorate.keys()) - {"ts", "caller", "go-arch", "AllAlpha", "AllBeta"}
    names.remove("initial-corrupt-check")  # upstream logs false even if the gate is on
    assert {name: quorate[name] for name in names} == {name: upstream[name] for name in names}


@pytest.mark.tier("release")
def test_last_value_of_every_server_flag_replaces_another() -> None:
    """Most settings are logged. The first value of many others, such as a missing file, would prevent the start."""
    first = {
        "duration": "7s", "urls": f"http://127.0.0.1:{free_port()}", "origins": "http://a:1", "fallback": "proxy",
        "cluster state": "existing", "v2 stages": "gone", "gates": "CompactHashCheck=true",
    }  # fmt: skip
    with closing(Member("upstream")) as member:
        member.http_listen_port = free_port()
        last = dict(word[2:].split("=", 1) for word in member.command_line()[1:]) | {
            "listen-metrics-urls": f"http://127.0.0.1:{free_port()}",
            "cipher-suites": "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256",
            "cors": "http://b:1",
            "feature-gates": "CompactHashCheck=false",
        }
        for flag in UPSTREAM_FLAGS:
            if flag.name != "discovery-endpoints":  # any value turns discovery on; its type is that of --host-whitelist
                other = not flag.value if flag.boolean else first.get(flag.kind, 7)
                member.flags += [f"--{flag.name}={other}", f"--{flag.name}={last.get(flag.name, flag.default)}"]
        assert_same_settings(member)


@pytest.mark.parametrize(
    ("gates", "origin", "url"),
    [
        (["InitialCorruptCheck=true", "CompactHashCheck=true", ""], "*", ""),
        (["AllBeta=false", "AllBeta=true", "FastLeaseKeepAlive=true"], "http://a:1", "{0}"),
        (["SetMemberLocalAddr=false", "AllAlpha=true", "AllAlpha=false"], "http://a:1,http://c:1", "{0},{0}"),
    ],
)
def test_gates_origins_and_urls_depend_on_earlier_values(gates: list[str], origin: str, url: str) -> None:
    with closing(Member("upstream")) as member:
        member.discovery = ["--initial-cluster-state=new"]  # the cluster follows from the peer URLs
        member.flags = ["--cors=http://a:1,http://b:1", f"--cors={origin}"]
        member.flags += [f"--feature-gates={each}" for each in gates]
        for name in (flag.name for flag in UPSTREAM_FLAGS if flag.kind == "urls"):
            urls = [f"http://127.0.0.1:{free_port()}" for _ in range(2)]
            member.flags += [f"--{name}={','.join(urls)}", f"--{name}={url.format(*urls)}"]
        assert_same_settings(member)


def command_paths(*path: Command) -> Iterator[tuple[Command, ...]]:
    for command in path[-1].commands:
        if not command.hidden:
            yield (*path, command)
            yield from command_paths(*path, command)


@pytest.mark.parametrize("root", [PROXIES.root, ETCDCTL, ETCDUTL], ids=lambda root: root.name)
def test_every_flag_of_a_subcommand_repeats_as_its_upstream_type_does(root: Command) -> None:
    """Upstream's help names each flag's type in pflag, where lists add up and the last of other values wins."""
    samples = dict.fromkeys(["int", "uint", "uint32"], ("1", "2", 2)) | {
        "": ("true", "false", False),
        "duration": ("1ns", "2ns", 2),
        "string": ("a", "b", "b"),
        "strings": ("a,b", "a", ["a", "b", "a"]),
    }
    compared = {"data-dir", "backup-dir", "backup-wal-dir", "with-v3"}  # commands of etcd 3.5 have these
    for path in command_paths(root):
        words = [each.name for each in path[1:]]
        done = run(upstream_binary(root.name), *words, *([] if words == ["options"] else ["--help"]))
        for name, kind in re.findall(r"^  (?:-\w,|   ) --([\w-]+) (\w*) ", done.stdout + done.stderr, re.MULTILINE):
            first, second, expected = samples[kind]
            flags = FlagSet(flags_of(path))
            flags.parse([f"--{name}={first}", f"--{name}={second}"])
            assert flags.value(name) == expected, (words, name)
            compared.add(name)
    assert compared >= {flag.name for path in command_paths(root) for flag in flags_of(path) if not flag.hidden}


def test_etcdctl_flags_repeat_across_the_subcommand() -> None:
    with running("upstream") as member:
        words = [f"--endpoints={member.url}", "-w=json", "endpoint", "hashkv", "--endpoints="]
        words += [f"--endpoints={member.endpoint}", "--write-out=simple", "--rev=9", "--rev=1"]
        upstream = run(upstream_binary("etcdctl"), *words).stdout
        assert len(upstream.splitlines()) == 2
        assert run(*QUORATE_ETCDCTL, *words).stdout == upstream
