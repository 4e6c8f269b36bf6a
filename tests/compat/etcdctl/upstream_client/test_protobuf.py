"""Quorate and upstream etcd send equal protobuf responses, as printed by upstream's `etcdctl -w protobuf`."""

import json
import subprocess

import pytest
from google.protobuf.message import Message

from quorate.proto import rpc_pb2 as pb
from tests.compat.etcdctl.comparison import ServerComparison, Setup
from tests.support.oracle import upstream_binary

pytestmark = [pytest.mark.tier("ci"), pytest.mark.process]

SERVER_SPECIFIC_FIELDS = ("cluster_id", "member_id", "raft_term")


def printed(setup: Setup, words: tuple[str, ...], stdin: str | None) -> tuple[int, bytes]:
    command = [upstream_binary("etcdctl"), f"--endpoints={setup.member.endpoint}", *words, "-w", "protobuf"]
    done = subprocess.run(command, input=(stdin or "").encode(), capture_output=True, timeout=30, check=False)
    return done.returncode, done.stdout


def compare(
    servers: ServerComparison, response_type: type[Message] | None, *words: str, stdin: str | None = None
) -> list[Message]:
    """Run a command against both servers, and compare the exit codes and the responses, ignoring IDs and terms.

    If the response type is None, the command must print nothing.
    """
    outcomes = [printed(setup, words, stdin) for setup in servers.setups]
    assert outcomes[0][0] == outcomes[1][0], words
    if response_type is None:
        assert [out for _, out in outcomes] == [b"", b""]
        return []
    assert outcomes[0][0] == 0, words
    messages = [response_type.FromString(out) for _, out in outcomes]
    for message, (_, out) in zip(messages, outcomes, strict=True):
        assert len(out) > 0
        for field in SERVER_SPECIFIC_FIELDS:
            assert getattr(message.header, field) > 0  # type: ignore[attr-defined]
            message.header.ClearField(field)  # type: ignore[attr-defined]
    assert messages[1] == messages[0]
    return messages


def test_kv_responses_are_equal_for_both_servers(servers: ServerComparison) -> None:
    compare(servers, pb.PutResponse, "put", "pb/a", "1")
    compare(servers, pb.PutResponse, "put", "pb/a", "2", "--prev-kv")
    compare(servers, pb.PutResponse, "put", "pb/b", "3")
    for words in (
        ["pb/a"],
        ["pb/none"],
        ["pb/", "--prefix"],
        ["pb/", "--prefix", "--limit=1"],
        ["pb/", "--prefix", "--keys-only"],
        ["pb/", "--prefix", "--order=DESCEND", "--sort-by=MODIFY"],
        ["pb/", "--from-key"],
        ["pb/a", "--rev=2"],
        ["pb/a", "--consistency=s"],
    ):
        compare(servers, pb.RangeResponse, "get", *words)
    compare(servers, None, "get", "pb/a", "--rev=99999")
    compare(servers, None, "get", "pb/", "--prefix", "--count-only")
    compare(
        servers, pb.TxnResponse, "txn", stdin='version("pb/a") > "1"\n\nput pb/a 4\nget pb/a\ndel pb/b\n\nget pb/b\n\n'
    )
    compare(servers, pb.TxnResponse, "txn", stdin='version("pb/a") = "1"\n\nput pb/a 4\n\nget pb/b\n\n')
    compare(servers, pb.DeleteRangeResponse, "del", "pb/", "--prefix", "--prev-kv")
    compare(servers, pb.DeleteRangeResponse, "del", "pb/", "--prefix")
    compare(servers, None, "put", "pb/a", "1", "--lease=1234567")


def test_lease_response_headers_are_equal_for_both_servers(servers: ServerComparison) -> None:
    """For lease commands, `etcdctl -w protobuf` prints only the response header."""
    ids = []
    for setup in servers.setups:
        granted = setup.member.etcdctl("lease", "grant", "500")
        ids.append(granted.stdout.split()[1])
    for words in (
        ("grant", "400"),
        ("keep-alive", "{lease}", "--once"),
        ("timetolive", "{lease}"),
        ("revoke", "{lease}"),
    ):
        outcomes = []
        for setup, lease in zip(servers.setups, ids, strict=True):
            code, out = printed(setup, ("lease", *(word.replace("{lease}", lease) for word in words)), None)
            header = pb.ResponseHeader.FromString(out)
            outcomes.append((code, header.revision, header.raft_term > 0))
        assert outcomes[1] == outcomes[0], words
    compare(servers, None, "lease", "revoke", "1234567")


def test_member_list_and_alarm_list_print_valid_protobuf(servers: ServerComparison) -> None:
    for setup in servers.setups:
        listed = pb.MemberListResponse.FromString(printed(setup, ("member", "list"), None)[1])
        found = json.loads(setup.member.etcdctl("member", "list", "-w", "json").stdout)
        assert [member.ID for member in listed.members] == [member["ID"] for member in found["members"]]
        assert (listed.members[0].name, list(listed.members[0].clientURLs)) == ("m1", [setup.member.url])
    compare(servers, pb.AlarmResponse, "alarm", "list")


@pytest.mark.parametrize("words", [("endpoint", "status"), ("endpoint", "hashkv"), ("member", "remove", "1")], ids=str)
def test_command_that_fails_or_lacks_protobuf_output_prints_nothing(
    servers: ServerComparison, words: tuple[str, ...]
) -> None:
    compare(servers, None, *words)
