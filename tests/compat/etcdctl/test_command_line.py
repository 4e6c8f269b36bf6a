"""How etcdctl handles flags, environment variables, help and endpoints, and what it imports at startup."""

import ast
import json
import subprocess
import sys

import pytest

from quorate.cli.etcdctl.commands import GROUPS, ROOT
from quorate.version import VERSION
from tests.compat.etcdctl.comparison import HELP_FOOTER, ClientComparison, Outcome, Setup
from tests.support.oracle import environment, upstream_release
from tests.support.ports import free_port
from tests.support.waiting import until

pytestmark = [pytest.mark.tier("ci"), pytest.mark.process]

COMMANDS = (
    "", "get", "put", "del", "watch", "compaction", "lease", "lease grant", "lease keep-alive", "endpoint",
    "endpoint health", "endpoint status", "member", "member add", "member promote", "alarm",
    "auth", "user", "user add", "user passwd", "role", "role grant-permission", "lock", "elect", "move-leader",
    "version", "check", "check datascale", "snapshot", "snapshot save",
)  # fmt: skip


@pytest.mark.parametrize("command", COMMANDS)
def test_help_matches_upstream(clients: ClientComparison, command: str) -> None:
    """The help text is identical to that of etcdctl 3.7, except that the top-level help has one extra last line."""
    args = [*command.split(), "--help"]
    upstream = subprocess.run(
        [upstream_release("3.7", "etcdctl"), *args], capture_output=True, text=True, check=True
    ).stdout
    quorate = clients.quorate_on_upstream.run(args, endpoint=False)
    assert (quorate.code, quorate.stdout, quorate.stderr) == (0, upstream if command else upstream + HELP_FOOTER, "")
    if command:
        asked = clients.quorate_on_upstream.run(
            ["help", "--endpoints=x", "--user", "u", *command.split()], endpoint=False
        )
        assert (asked.code, asked.stdout) == (0, upstream)


def test_every_visible_command_is_in_a_help_group() -> None:
    listed = [name for names in GROUPS.values() for name in names]
    assert sorted(listed) == sorted(command.name for command in ROOT.commands if not command.hidden)


def test_options_command_matches_upstream(clients: ClientComparison) -> None:
    listed = clients.quorate_on_upstream.run(["options"], endpoint=False).stdout
    assert listed.startswith("The following options can be passed to any command:\n\n      --auth-jwt-token string ")
    upstream = subprocess.run(
        [upstream_release("3.7", "etcdctl"), "options"], capture_output=True, text=True, check=True
    )
    assert listed == upstream.stdout


def test_usage_after_a_wrong_flag_is_on_stderr(clients: ClientComparison) -> None:
    found = clients.quorate_on_upstream.run(["compaction", "--nope"])
    assert (found.code, found.stdout) == (1, "")
    assert found.stderr.startswith(
        "Error: unknown flag: --nope\nUsage:\n  etcdctl compaction [options] <revision> [flags]\n"
    )


def test_abbreviated_commands_and_flag_syntax_match_upstream(clients: ClientComparison) -> None:
    for words in (
        "foo", "gett k", "ge k", "me li", "snap foo", "lease", "lease foo", "lea gra 100", "get -endpoints=x",
        "get --nope k", "get -w", "get -wjson k", "get -w=json k", "get k --limit", "get k --limit=x",
        "get k --prefix=maybe", "get k --command-timeout=x", "-w json get k", "--write-out json get k",
        "--debug=false get k", "get --- k", "get k -- --prefix", "ver x -w json extra --nope", "l x",
    ):  # fmt: skip
        upstream, quorate, _ = clients.outcomes(*words.split())
        errors = [line for line in upstream.stderr.splitlines() if line.startswith("Error")][:1]
        assert [line for line in quorate.stderr.splitlines() if line.startswith("Error")] == errors, words
        assert quorate.code == upstream.code, words
        if not errors and "USAGE" not in upstream.stdout:
            assert clients.quorate_on_upstream.normalize(quorate.stdout) == clients.upstream.normalize(upstream.stdout)


def test_suggestions_for_misspelled_commands_match_upstream(clients: ClientComparison) -> None:
    for word in ("nope", "gett", "zzz", "pot", "dul", "tpo", "foo", "qq", "hepl", "ger"):
        upstream = subprocess.run(
            [upstream_release("3.7", "etcdctl"), word], capture_output=True, text=True, check=False
        )
        assert clients.quorate_on_upstream.run([word], endpoint=False).stderr == upstream.stderr, word


def test_environment_variables_are_handled_as_upstream_does(clients: ClientComparison) -> None:
    clients.run("put", "k", "v")
    endpoints = {id(setup): {"ETCDCTL_ENDPOINTS": setup.member.endpoint} for setup in clients.setups}
    for setup in clients.setups:
        env = {**endpoints[id(setup)], "ETCDCTL_WRITE_OUT": "json", "ETCDCTL_API": "3"}
        found = setup.run(("get", "k"), None, env, False)
        assert json.loads(found.stdout)["count"] == 1
        # Only Quorate's stderr must be empty, because upstream's etcdctl 3.7 warns about ETCDCTL_API.
        if setup is not clients.upstream:
            assert found.stderr == ""
        clash = setup.run(("get", "k"), None, {"ETCDCTL_ENDPOINTS": f"http://{setup.member.endpoint}"})
        assert clash.code == 1
        assert json.loads(clash.stderr)["environment-variable"] == "ETCDCTL_ENDPOINTS"
        stray = setup.run(("get", "k"), None, {"ETCDCTL_FOO": "x"})
        assert stray.code == 0
        line = json.loads(stray.stderr)
        shown = "ETCDCTL_FOO=x" if setup is clients.upstream else "ETCDCTL_FOO=[redacted]"
        assert (line["msg"], line["environment-variable"]) == ("unrecognized environment variable", shown)
        bad = setup.run(("get", "k"), None, {"ETCDCTL_COMMAND_TIMEOUT": "x"})
        assert bad.code == 0
        assert setup.run(("version",), None, endpoints[id(setup)]).stderr == ""


def test_unreachable_endpoint_errors_match_upstream(clients: ClientComparison) -> None:
    dead = f"127.0.0.1:{free_port()}"
    limit = "--command-timeout=400ms"
    for args in (["get", "k"], ["put", "k", "v"], ["member", "list"], ["alarm", "list"]):
        clients.run(*args, f"--endpoints={dead}", limit, endpoint=False, code=1)
    clients.run("get", "k", "--endpoints=", endpoint=False, code=2)
    clients.run("get", "k", "--endpoints=http://127.0.0.1", limit, endpoint=False, code=1)
    for setup in clients.setups:
        found = setup.run(("get", "k", f"--endpoints={dead},{setup.member.endpoint}"), None, None, False)
        assert found.code == 0


def test_tls_flags_with_plaintext_server_match_upstream(clients: ClientComparison) -> None:
    for args in (["--cert=c"], ["--key=k"], ["--cacert="], ["--cert=", "--key="], ["--cacert=none.pem"]):
        clients.run("get", "k", *args)
    clients.run("get", "k", "--insecure-transport=false", "--command-timeout=400ms")
    clients.run("get", "k", "--endpoints=http://ENDPOINT", "--insecure-transport=false", endpoint=False, code=0)


def test_version_and_completion_commands_print_expected_output(clients: ClientComparison) -> None:
    version = clients.quorate_on_upstream.run(("version",))
    assert version.stdout == f"etcdctl version: 3.7.4\nAPI version: 3.7\nQuorate Version: {VERSION}\n"
    script = clients.quorate_on_upstream.run(("completion", "bash"), None, None, False).stdout
    shell = f'{script}\nCOMP_LINE="etcdctl lease gr"; COMP_POINT=16; _etcdctl; echo "${{COMPREPLY[@]}}"'
    done = subprocess.run(["bash", "-c", shell], capture_output=True, text=True, check=True)
    assert done.stdout == "grant\n"
    for shell_name in ("zsh", "fish", "powershell"):
        assert "keep-alive" in clients.quorate_on_upstream.run(("completion", shell_name), None, None, False).stdout
    for bad in (["completion"], ["completion", "csh"]):
        assert clients.quorate_on_upstream.run(bad, None, None, False).code == 1


def test_get_imports_only_client_modules(clients: ClientComparison) -> None:
    """Imports dominate the run time of `get`, so it must not import an event loop, TLS, grpcio or server code."""
    heavy = (
        "import sys; import quorate.cli.etcdctl.main as m; assert m.run(sys.argv[1:]) == 0;"
        "print(sorted({n.partition('.')[0] for n in sys.modules} | {n for n in sys.modules if 'quorate' in n}))"
    )
    words = clients.quorate_on_upstream.words(("get", "k"))
    done = subprocess.run(
        [sys.executable, "-c", heavy, *words], env=environment(), check=True, capture_output=True, text=True
    )
    loaded = set(ast.literal_eval(done.stdout.splitlines()[-1]))
    assert "quorate.cli.etcdctl.kv" in loaded
    assert not loaded & {"asyncio", "uvloop", "ssl", "grpc", "grpclib", "dns", "cryptography", "subprocess", "email"}
    assert not loaded & {"typing", "types", "collections", "re"}
    packages = {name.split(".")[1] for name in loaded if name.startswith("quorate.")}
    assert packages <= {"_typing", "base", "cli", "client", "errors", "proto", "sched", "version", "wire"}
    base = {name.removeprefix("quorate.base.") for name in loaded if name.startswith("quorate.base.")}
    assert base <= {"gotext", "protowire", "units"}
    assert not loaded & {"quorate.sched.scheduler", "quorate.cli.quorate", "quorate.cli.framework.guide"}


def test_watch_without_a_command_does_not_import_subprocess() -> None:
    """Scripts start a watch in the background and write soon after, so it must start quickly."""
    program = "import sys, quorate.cli.etcdctl.watch; print('subprocess' in sys.modules)"
    assert subprocess.check_output([sys.executable, "-c", program], env=environment(), text=True) == "False\n"


@pytest.mark.tier("release")
def test_downgrade_commands_match_upstream(clients: ClientComparison) -> None:
    def is_at(setup: Setup, version: str) -> bool:
        return f'"etcdcluster":"{version}.0"'.encode() in setup.member.get("/version")

    def change(words: list[str], old: str, new: str) -> None:
        """Each server's version monitor runs on its own timer, and may set the new version before the response."""
        for setup, outcome in zip(clients.setups, clients.outcomes("downgrade", *words), strict=True):
            version = new if new in outcome.stdout and is_at(setup, new) else old
            assert outcome == Outcome(f"Downgrade {words[0]} success, cluster version {version}\n", "", 0)
        until(lambda: all(is_at(setup, new) for setup in clients.setups))

    clients.run("downgrade", "validate", "3.6", code=0)
    change(["enable", "3.6"], "3.7", "3.6")
    clients.run("downgrade", "enable", "3.6", code=1)
    change(["cancel"], "3.6", "3.7")
    clients.run("downgrade", "cancel", code=0)
