"""Quorate's flag table matches upstream's --help, and the help and docs generated from the table are correct."""

import re
import subprocess
import sys
from dataclasses import fields
from typing import get_origin

import pytest

from quorate.base.flag import NONE, REFUSED, USED, flags_of
from quorate.cli.etcd import help as etcd_help
from quorate.cli.etcd.flags import FLAGS, GATES, IGNORED, OLD_NAMES, OWN, SECTIONS, definitions, deprecation
from quorate.cli.etcd.settings import resolve
from quorate.cli.etcd.values import Values, effective_gates
from quorate.cli.framework.flags import GoFlagSet, variable_of
from quorate.interfaces import NullLog
from quorate.runtime.settings import MemberSettings
from quorate.server.shared.config import ServerConfig
from tests.support.oracle import ROOT, upstream_binary, upstream_release

# The default values that upstream's --help omits or prints in a different format.
DEFAULTS_NOT_IN_HELP = {
    "data-dir": "", "backend-bbolt-freelist-type": "", "backend-batch-interval": "0s",
    "max-concurrent-streams": "4294967295", "grpc-keepalive-interval": "2h0m0s", "enable-grpc-gateway": "true",
    "warning-unary-request-duration": "0s", "compact-hash-check-time": "1m0s", "compaction-batch-limit": "0",
    "watch-progress-notify-interval": "0s", "bootstrap-defrag-threshold-megabytes": "0",
    "compaction-sleep-interval": "0s", "downgrade-check-time": "5s", "snapshot-catchup-entries": "5000",
}  # fmt: skip


@pytest.mark.tier("ci")
def test_every_upstream_flag_exists_with_same_default() -> None:
    text = subprocess.run([upstream_binary("etcd"), "--help"], capture_output=True, text=True, check=True).stdout
    entries = list(re.finditer(r"^  --([a-z0-9-]+)(?: +'?([^'\n]*)'?)?$", text, re.M))
    assert len(entries) > 80
    wrong = {}
    for name, default in (each.groups("false") for each in entries):
        flag = FLAGS[OLD_NAMES.get(name, name)]
        if flag.default != DEFAULTS_NOT_IN_HELP.get(name, default):
            wrong[name] = (flag.default, default)
    assert wrong == {"cors": ("", "*")}  # etcd's default admits every web page


def test_every_flag_of_3_6_is_known() -> None:
    names = (ROOT / "tests/compat/etcd/flags_3_6.txt").read_text().split()
    assert len(names) > 130
    assert set(names) <= set(FLAGS) | set(OLD_NAMES) | set(IGNORED)


def test_flag_table_has_unique_names_and_complete_entries() -> None:
    known = definitions()
    names = [each.name for each in known]
    assert len(names) == len(set(names))
    for flag in FLAGS.values():
        assert flag.state in (USED, NONE, REFUSED)
        assert flag.help.endswith((".", "connection")) or flag.name.startswith("raft-")
        if flag.state in (NONE, REFUSED):
            assert flag.note, flag.name
        assert flag.section
    assert not set(FLAGS) & set(IGNORED)
    assert sum(len(flags) for _, flags in SECTIONS) == len(FLAGS)


def test_flag_sets_its_settings_field() -> None:
    flags = GoFlagSet(definitions())
    flags.parse(["--name=x", "--max-learners=3", "--max-concurrent-streams=7", "--cors=http://h:1"])
    values = Values(flags.values, set(flags.values), from_file=False)
    settings = resolve(values, effective_gates(values), NullLog())
    assert (settings.server.name, settings.server.max_learners) == ("x", 3)
    assert (settings.max_concurrent_streams, settings.cors) == (7, ["http://h:1"])


@pytest.mark.parametrize("settings", [ServerConfig, MemberSettings])
def test_defaults_have_the_types_of_their_fields(settings: type) -> None:
    types = {each.name: get_origin(each.type) or each.type for each in fields(settings)}
    flags = flags_of(settings)
    assert len(flags) > 20
    for name, flag in flags.items():
        assert types[name] is type(flag.value), name


def test_environment_variable_name_is_derived_from_flag_name() -> None:
    assert variable_of("initial-advertise-peer-urls") == "ETCD_INITIAL_ADVERTISE_PEER_URLS"


@pytest.mark.tier("ci")
def test_help_equals_upstream_plus_section_of_quorate_flags() -> None:
    for name in re.findall(r"^  --([a-z0-9-]+)", etcd_help.FLAGS, re.MULTILINE):
        assert name in FLAGS or name in OLD_NAMES or name in IGNORED, name
    own, _, common = (text.strip() for text in reversed(etcd_help.FLAGS.partition("Quorate only:")))
    assert {name for name in FLAGS if f"--{name} '" in own} == {flag.name for flag in dict(SECTIONS)[OWN]} != set()
    upstream = subprocess.run([upstream_release("3.7", "etcd"), "--help"], capture_output=True, text=True, check=True)
    cors = re.compile(r"  --cors .*\n.*\n")  # its default differs
    assert cors.sub("--cors", common) == cors.sub("--cors", upstream.stdout.strip())
    assert etcd_help.USAGE.strip() == upstream.stderr.strip()


def test_warning_for_flag_removed_in_3_7_names_replacement() -> None:
    assert deprecation("name") == ""
    assert deprecation("max-snapshots").startswith("--max-snapshots is deprecated in 3.6 and will be")
    for gone, successor in (
        ("experimental-corrupt-check-time", "--corrupt-check-time"),
        ("experimental-compact-hash-check-enabled", "--feature-gates=CompactHashCheck=true"),
        ("experimental-enable-distributed-tracing", "--enable-distributed-tracing"),
        ("discovery", "--discovery-token and --discovery-endpoints"),
    ):
        assert (
            deprecation(gone) == f"--{gone} was removed in etcd 3.7. Quorate still accepts it; use {successor} instead."
        )


def test_configuration_page_lists_each_feature_gate_with_its_default() -> None:
    section = (ROOT / "docs/reference/configuration.md").read_text().split("\n## Feature gates\n")[1].split("\n## ")[0]
    listed = re.findall(r"^\| `(\w+)` \| `(\w+)` \| \S", section, re.MULTILINE)
    assert listed == [(name, str(on).lower()) for name, on in GATES.items()]


def test_generated_configuration_doc_is_up_to_date() -> None:
    command = [sys.executable, "tools/gen_config_doc.py", "--check"]
    assert subprocess.run(command, cwd=ROOT, check=False).returncode == 0
