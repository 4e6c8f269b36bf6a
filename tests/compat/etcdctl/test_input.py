"""How etcdctl splits typed input and reads variables, compared with upstream."""

from __future__ import annotations

import pytest

from quorate.cli.etcdctl.commands import ROOT
from quorate.cli.etcdctl.connect import apply_environment
from quorate.cli.framework.command import find
from quorate.cli.framework.program import Context, ExitError
from tests.compat.etcdctl.twins import Twins

pytestmark = [pytest.mark.oracle, pytest.mark.process]

SPACES = " \t\v\f\r\x1c\x1f\x85\xa0\u1680\u2003\u200b\u2028\u202f\u3000\ufeff"


def test_txn_splits_and_trims_as_upstream(twins: Twins) -> None:
    requests = "".join(f"put split/{n}/a{space}b c{space}d{space}\n" for n, space in enumerate(SPACES))
    twins.run("txn", stdin=f"\n{requests}\n\n", code=0)
    found, *_ = twins.run("get", "--prefix", "split/", code=0)
    assert "a\u3000b\nc\u3000d\n" in found.stdout


def test_txn_compares_allow_any_white_space(twins: Twins) -> None:
    compares = "".join(f'mod({s}"none"){s}={s}"0"{s}\n' for s in ("\t", "\xa0", "\u3000", " \t "))
    found, *_ = twins.run("txn", stdin=f"{compares}\r\nput k v\r\n\u3000\n\r\n", code=0)
    assert found.stdout.startswith("SUCCESS")
    twins.run("txn", stdin='mod("none")\x1f= "0"\n\n\n\n', code=3)


@pytest.mark.parametrize("word", [r'"\x+1"', r'"\x 1"', r'"\u0x41"', r'"\+12"'])
def test_txn_refuses_invalid_escapes(twins: Twins, word: str) -> None:
    assert [each.code for each in twins.all("txn", stdin=f"\nput k {word}\n\n\n")] == [3, 3, 3]


def test_txn_skips_a_byte_order_mark(twins: Twins) -> None:
    assert twins.own.run(["txn"], "\ufeff\r\nput k v\r\n\r\n\r\n").stdout == "SUCCESS\n\nOK\n"


def test_interactive_watch_splits_as_upstream(twins: Twins) -> None:
    twins.run("put", "watched\u3000key", "v")
    jobs = twins.jobs_of("watch", "-i", stdin=True)
    for job in jobs:
        job.say("watch --rev=1 watched\u3000key")
        job.wait_lines(3)
    assert twins.finish(jobs)[0].stdout == "PUT\nwatched\u3000key\nv\n"


@pytest.mark.parametrize("text", ['"ENDPOINT"', '"ENDPOINT","http://ENDPOINT"', '" ENDPOINT "\r', "\nENDPOINT\n"])
def test_endpoints_are_a_csv_record(twins: Twins, text: str) -> None:
    twins.run("get", "none", env={"ETCDCTL_ENDPOINTS": text}, endpoint=False, code=0)
    twins.run(f"--endpoints={text}", "get", "none", endpoint=False, code=0)


def test_quoted_endpoint_list_is_split_at_commas(twins: Twins) -> None:
    found = twins.own.run(["endpoint", "status"], None, {"ETCDCTL_ENDPOINTS": '"ENDPOINT,http://ENDPOINT"'}, False)
    assert (found.code, len(found.stdout.splitlines())) == (0, 2)


def test_unbalanced_quote_does_not_fall_back_to_the_default_endpoint(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("ETCDCTL_ENDPOINTS", '"127.0.0.1:1')
    with pytest.raises(ExitError, match="ETCDCTL_ENDPOINTS: not a comma-separated list with balanced quotes"):
        apply_environment(Context(find(ROOT, ["get"])[0]))


def test_environment_variable_with_same_value_as_flag_is_accepted(twins: Twins) -> None:
    found = twins.own.run(["get", "none", "--hex"], None, {"ETCDCTL_ENDPOINTS": "ENDPOINT", "ETCDCTL_HEX": "1"})
    assert (found.code, found.stderr) == (0, "")


def test_secrets_in_variables_are_not_printed(twins: Twins) -> None:
    env = {"ETCDCTL_USER": "root:tulip", "ETCDCTL_PASSWORD": "tulip", "ETCDCTL_AUTH_JWT_TOKEN": "tulip"}
    env |= {"ETCDCTL_USR": "root:tulip"}
    found = twins.own.run(["get", "none", "--debug"], None, env)
    assert all(name in found.stderr for name in env)
    assert "tulip" not in found.stderr
