"""Go's flag syntax: accepted forms, value parsing and error messages."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from quorate.base.gotext import FlagValueError
from quorate.cli.etcd.flags import FLAGS, PARSERS, definitions, parser_of
from quorate.cli.framework.flags import GoFlagSet as FlagSet
from quorate.cli.framework.flags import HelpRequestedError, UsageError

DEFINITIONS = definitions()


def parse(*words: str) -> FlagSet:
    flags = FlagSet(definitions())
    flags.parse(words)
    return flags


@pytest.mark.parametrize(
    ("words", "name", "value"),
    [
        (["--name=a"], "name", "a"),
        (["-name=a"], "name", "a"),
        (["--name", "a"], "name", "a"),
        (["-name", "-a"], "name", "-a"),
        (["--name="], "name", ""),
        (["--name=a=b"], "name", "a=b"),
        (["--name=a", "--name=b"], "name", "b"),
        (["--backup-recipient=a,b", "--backup-recipient=c"], "backup-recipient", ["a", "b", "c"]),
        (["--listen-console-url=http://127.0.0.1:1", "--listen-console-url="], "listen-console-url", []),
        (["--feature-gates=InitialCorruptCheck=true", "--feature-gates=CompactHashCheck=true"], "feature-gates",
         {"InitialCorruptCheck": True, "CompactHashCheck": True}),
        (["--pre-vote"], "pre-vote", True),
        (["--pre-vote=F"], "pre-vote", False),
        (["--pre-vote=TRUE"], "pre-vote", True),
        (["--snapshot-count=0x10"], "snapshot-count", 16),
        (["--snapshot-count=1_000"], "snapshot-count", 1000),
        (["--snapshot-count=010"], "snapshot-count", 8),
        (["--quota-backend-bytes=-1"], "quota-backend-bytes", -1),
        (["--quota-backend-bytes", "-1"], "quota-backend-bytes", -1),
        (["--grpc-keepalive-min-time=1m30s"], "grpc-keepalive-min-time", 90 * 10**9),
        (["--log-outputs=b,a,b"], "log-outputs", ["a", "b"]),
        (["--feature-gates=AllAlpha=true,LeaseCheckpoint=false"], "feature-gates",
         {"AllAlpha": True, "LeaseCheckpoint": False}),
    ],
)  # fmt: skip
def test_go_flag_syntax_is_accepted(words: list[str], name: str, value: object) -> None:
    flags = parse(*words)
    assert flags.values == {name: value}
    assert flags.args == []


def test_parsing_stops_at_first_positional_argument() -> None:
    flags = parse("--strict-reconfig-check", "false", "--name=x")
    assert flags.values == {"strict-reconfig-check": True}
    assert flags.args == ["false", "--name=x"]
    assert parse("--name=x", "--", "--name=y").args == ["--name=y"]
    assert parse("-").args == ["-"]


@pytest.mark.parametrize(
    ("words", "text"),
    [
        (["--nosuch"], "flag provided but not defined: -nosuch"),
        (["-nosuch=1"], "flag provided but not defined: -nosuch"),
        (["--name"], "flag needs an argument: -name"),
        (["---x"], "bad flag syntax: ---x"),
        (["--=x"], "bad flag syntax: --=x"),
        (["--election-timeout=abc"], 'invalid value "abc" for flag -election-timeout: parse error'),
        (["--pre-vote=maybe"], 'invalid boolean value "maybe" for -pre-vote: parse error'),
        (["--max-wals=-1"], 'invalid value "-1" for flag -max-wals: parse error'),
        (["--max-wals=99999999999999999999"],
         'invalid value "99999999999999999999" for flag -max-wals: value out of range'),
        (["--grpc-keepalive-timeout=5"], 'invalid value "5" for flag -grpc-keepalive-timeout: parse error'),
        (["--initial-cluster-state=foo"], 'invalid value "foo" for flag -initial-cluster-state: invalid value'),
        (["--v2-deprecation=foo"], 'invalid value "foo" for flag -v2-deprecation: invalid value "foo"'),
        (["--max-concurrent-streams=x"],
         'invalid value "x" for flag -max-concurrent-streams: strconv.ParseUint: parsing "x": invalid syntax'),
        (["--cors=http://foo"],
         'invalid value "http://foo" for flag -cors: URL address does not have the form "host:port": http://foo'),
        (["--feature-gates=Foo=true"],
         'invalid value "Foo=true" for flag -feature-gates: unrecognized feature gate: Foo'),
        (["--feature-gates=AllBeta=true", "--feature-gates=Foo=true"],
         'invalid value "Foo=true" for flag -feature-gates: unrecognized feature gate: Foo'),
        (["--feature-gates=AllBeta"],
         'invalid value "AllBeta" for flag -feature-gates: missing bool value for AllBeta'),
    ],
)  # fmt: skip
def test_flag_errors_have_go_messages(words: list[str], text: str) -> None:
    with pytest.raises(UsageError) as caught:
        parse(*words)
    assert str(caught.value) == text


def test_every_spelling_of_help_flag_requests_help() -> None:
    for word in ("-h", "--help", "-help"):
        with pytest.raises(HelpRequestedError):
            parse(word)


def test_legacy_flags_are_ignored() -> None:
    assert parse("--snapshot", "-vv", "--force=nonsense", "--name=x").values["name"] == "x"


@given(st.integers(-(1 << 63), (1 << 63) - 1))
def test_integers_are_parsed_in_every_base(value: int) -> None:
    for text in (str(value), hex(value), oct(value), bin(value)):
        assert PARSERS["int"](text) == value


@pytest.mark.tier("release")
@given(st.text(max_size=12))
def test_arbitrary_flag_value_parses_or_raises_flag_value_error(text: str) -> None:
    for definition in DEFINITIONS:
        try:
            definition.kind.parse(text)
        except FlagValueError:
            continue


def test_empty_url_list_flag_keeps_its_default_value() -> None:
    for name in (
        "listen-client-urls",
        "listen-peer-urls",
        "initial-advertise-peer-urls",
        "listen-metrics-urls",
        "cors",
    ):
        assert parser_of(FLAGS[name])("") == FLAGS[name].value
