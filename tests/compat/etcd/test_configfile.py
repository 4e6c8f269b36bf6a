"""The config file: values, types and error messages, compared with upstream etcd's."""

from pathlib import Path

import pytest

from quorate.base.units import SECOND
from quorate.cli.etcd.configfile import read_config_file
from quorate.cli.etcd.logger import build_log
from quorate.cli.etcd.settings import initial_cluster, resolve
from quorate.cli.etcd.values import SettingError, Values, effective_gates
from quorate.cli.framework.program import ExitError
from quorate.interfaces import NullLog
from tests.compat.etcd.commands import failure, run, write
from tests.support.oracle import quorate_command, upstream_binary


def test_config_file_values_of_every_type_are_parsed(tmp_path: Path) -> None:
    path = write(
        tmp_path,
        """
Name: m1
data-dir: /d
listen-client-urls: http://127.0.0.1:2,http://127.0.0.1:1
snapshot-count: 5
grpc-keepalive-min-time: 7000000000
pre-vote: false
max-wals: null
log-outputs: [stdout, stderr]
cors: '*'
host-whitelist: a,b
auto-compaction-retention: 1
nonsense: 1
socket-options: {reuse-port: true}
experimental-snapshot-catch-up-entries: 9
client-transport-security: {cert-file: c, client-cert-auth: true, allowed-hostname: [h], allowed-cn: [z]}
peer-transport-security: {cert-file: p, allowed-cn: [x, y], auto-tls: false}
feature-gates: LeaseCheckpoint=true
""",
    )
    given, keys = read_config_file(path)
    values = Values(given, keys, from_file=True)
    assert values.text("name") == "m1"
    assert [url.text for url in values.urls("listen-client-urls")] == ["http://127.0.0.1:1", "http://127.0.0.1:2"]
    assert [url.text for url in values.urls("advertise-client-urls")] == ["http://localhost:2379"]
    assert values.number("snapshot-count") == 5
    assert values.number("grpc-keepalive-min-time") == 7 * 10**9
    assert values.on("pre-vote") is False
    assert values.number("max-wals") == 5
    assert values.strings("log-outputs") == ["stderr", "stdout"]
    assert values.strings("host-whitelist") == ["a", "b"]
    assert values.text("auto-compaction-retention") == "1"
    assert values.on("socket-reuse-port") is True
    assert values.number("snapshot-catchup-entries") == 9
    assert values.text("cert-file") == "c"
    assert values.on("client-cert-auth") is True
    assert values.strings("client-cert-allowed-hostname") == ["h"]
    assert values.values["client-cert-allowed-cn"] == ["z"]
    assert values.text("peer-cert-file") == "p"
    assert values.strings("peer-cert-allowed-cn") == ["x", "y"]
    assert effective_gates(values)["LeaseCheckpoint"] is True
    assert initial_cluster(values) == "m1=http://localhost:2380"


def test_config_file_may_set_listen_urls_without_advertise_urls(tmp_path: Path) -> None:
    given, keys = read_config_file(write(tmp_path, "name: x\nlisten-client-urls: http://127.0.0.1:1\n"))
    values = Values(given, keys, from_file=True)
    settings = resolve(values, effective_gates(values), NullLog())
    assert settings.server.client_urls == ["http://localhost:2379"]
    assert settings.server.data_dir == "x.etcd"


def test_empty_config_file_keeps_all_defaults(tmp_path: Path) -> None:
    assert read_config_file(write(tmp_path, "")) == ({}, set())


def test_strings_and_numbers_are_parsed_as_go_yaml_does(tmp_path: Path) -> None:
    lines = "name: 08\nproxy: off\nlog-level: ''\nlog-format: ''\nquota-backend-bytes: 8e9\nelection-timeout: 2e3\n"
    lines += "pre-vote: n\n---\n"
    given, keys = read_config_file(write(tmp_path, lines))
    values = Values(given, keys, from_file=True)
    build_log(values)
    settings = resolve(values, effective_gates(values), NullLog())
    assert (settings.server.quota_bytes, settings.server.election_ns) == (8_000_000_000, 2 * SECOND)
    assert not settings.server.pre_vote
    assert settings.server.name == "08"
    with pytest.raises(SettingError, match=r"cannot unmarshal number 1.5 into"):
        read_config_file(write(tmp_path, "election-timeout: 1.5"))


def test_invalid_url_in_config_file_is_rejected(tmp_path: Path) -> None:
    with pytest.raises(ExitError) as caught:
        read_config_file(write(tmp_path, "advertise-client-urls: foo\n"))
    assert str(caught.value) == (
        "unexpected error setting up advertise-peer-urls: URL scheme must be http, https, unix, or unixs: foo"
    )


def test_config_file_with_wrong_structure_is_rejected(tmp_path: Path) -> None:
    for text in ("[1]", "x", "name: [1]", "peer-transport-security: 1", "{"):
        with pytest.raises(SettingError):
            read_config_file(write(tmp_path, text))


@pytest.mark.tier("ci")
@pytest.mark.parametrize(
    "text",
    [
        "log-outputs: stderr",
        "grpc-keepalive-min-time: true",
        "listen-client-urls: foo",
        "listen-peer-urls: http://127.0.0.1:1/x",
        "snapshot-count: x",
        "pre-vote: 3",
        "max-wals: -1",
        "initial-cluster-state: foo",
        "auto-compaction-mode: foo",
        "heartbeat-interval: 0",
        "listen-peer-urls: http://foo:1",
        "initial-advertise-peer-urls: http://:1",
    ],
)
def test_invalid_config_file_fails_as_in_upstream(text: str, tmp_path: Path) -> None:
    words = [f"--config-file={write(tmp_path, text)}"]
    quorate, upstream = (
        failure(run(command, words, tmp_path)) for command in (quorate_command(), [upstream_binary("etcd")])
    )
    assert quorate[0] == 1
    assert quorate == upstream
