"""Every command and flag of upstream's etcdctl, and the runs that compare Quorate's etcdctl with it.

`RUNS` lists the arguments of each command's runs, with the flags that they use. `ELSEWHERE` names the test for a flag
or command that needs more than one run. `HOLES` gives the reason where there is no test. test_matrix executes `RUNS`,
checks that the tests in `ELSEWHERE` exist, and fails if upstream's help has an item that is not listed.

`python -m tests.compat.etcdctl.matrix` prints the table.
"""

import functools
import re
import subprocess
from collections.abc import Callable
from dataclasses import dataclass

from tests.support.oracle import upstream_binary

SETUP_COMMANDS = (
    *[f"put k/1 version{number}" for number in range(2, 7)], "compaction 2",
    "role add r", "role grant-permission r read a", "role grant-permission r write b --prefix",
    "role grant-permission r readwrite c --from-key", "role add given", "user add u:p", "user grant-role u given",
)  # fmt: skip
"""Commands that run once before the comparisons. They compact at revision 2 and leave revision 6 readable."""

KEYS = {"k/1": "v1", "k/2": "v2", "k/3": "v3"}
"""The keys that one transaction writes before each command's runs."""


@dataclass(frozen=True)
class Run:
    """The input for one etcdctl run: the arguments after the command name, stdin and environment variables."""

    words: str
    stdin: str = ""
    env: tuple[tuple[str, str], ...] = ()
    sort: bool = False
    only_code: bool = False


def runs(*words: str | Run) -> list[Run]:
    return [each if isinstance(each, Run) else Run(each) for each in words]


RUNS: dict[str, list[Run]] = {
    "alarm disarm": runs(""),
    "alarm list": runs("", "-w json"),
    "auth disable": runs(""),
    "auth enable": runs(""),
    "auth status": runs("", "-w json"),
    "check datascale": runs("--load=q", "--load=q --prefix=/p/", "--load=q --auto-compact --auto-defrag"),
    "check perf": runs("--load=q", "--load=q --prefix=/p/", "--load=q --auto-compact --auto-defrag"),
    "compaction": runs("3", "4 --physical"),
    "completion": runs("", "csh"),
    "defrag": runs(Run("", only_code=True), Run("--cluster", only_code=True)),
    "del": runs("k/1 k/2", "k/2 --prev-kv", "k/ --prefix", "z --from-key", "k/1 k/3 --range", "k/1 --range"),
    "downgrade cancel": runs("", "x", "-w json"),
    "downgrade enable": runs("", "3.9", "3.6 x"),
    "downgrade validate": runs("", "3.6", "3.7", "3.6 x", "nonsense", "3.6 -w json"),
    "elect": runs("", "e p --listen", "e p -l"),
    "endpoint hashkv": runs("--rev=99999", "--cluster --rev=99999"),
    "endpoint health": runs("", "--cluster"),
    "endpoint status": runs("--endpoints=127.0.0.1:1 --command-timeout=100ms", "--cluster --command-timeout=1ns"),
    "get": runs(
        "k/1", "k/ --prefix --consistency=s", "k/ --prefix --count-only -w fields", "k/2 --from-key --limit=1",
        "k/ --prefix --keys-only", "k/ --prefix --order=DESCEND --sort-by=KEY", "k/1 --print-value-only", "k/1 --rev=6",
        "k/ --prefix --min-mod-rev=9 --max-mod-rev=1", "k/ --prefix --min-mod-rev=9", "k/ --prefix --max-mod-rev=9",
        "k/ --prefix --min-create-rev=9", "k/ --prefix --max-create-rev=9", "k/ --prefix --stream",
        "k/ --prefix --stream -w json",
    ),
    "help": runs("get", ""),
    "lease grant": runs("1000"),
    "lease keep-alive": runs("1234 --once"),
    "lease list": runs(""),
    "lease revoke": runs("1234"),
    "lease timetolive": runs("1234", "1234 --keys"),
    "lock": runs("l --ttl=5 true", "l none-such"),
    "make-mirror": runs(
        "", "a b", "x --dest-prefix=a --no-dest-prefix", "x --dest-cert=c", "x --dest-key=k --dest-cacert=none",
        "x --dest-insecure-transport=maybe", "a b --rev=1", "a b --max-txn-ops=1",
    ),
    "member add": runs(
        "m9", "m9 http://a:1", Run("m9 --peer-urls=PEERURL", sort=True), "m9 --peer-urls=PEERURL --learner",
    ),
    "member list": runs(
        Run("", sort=True), Run("-w table", sort=True), Run("--consistency=s", sort=True),
        Run("--consistency=x", only_code=True),
    ),
    "member promote": runs("1234"),
    "member remove": runs("1234"),
    "member update": runs("1234 --peer-urls=http://127.0.0.1:1"),
    "move-leader": runs("1234"),
    "options": runs("", "x"),
    "put": runs(
        "k/1 v", "k/1 w --prev-kv", "k/1 --ignore-value", "k/1 x --ignore-lease", "k/1 x --lease=1234",
        Run("k/2", stdin="from stdin"),
    ),
    "role add": runs("new", "new"),
    "role delete": runs("none"),
    "role get": runs("r", "none"),
    "role grant-permission": runs("r read d", "r write e --prefix", "r readwrite f --from-key", "r bogus k"),
    "role list": runs(""),
    "role revoke-permission": runs("r a", "r b --prefix", "r c --from-key", "r none"),
    "snapshot save": runs("s.db"),
    "txn": [Run(words, stdin="\nget k/1\n\n\n") for words in ("", "--interactive", "-i")],
    "user add": runs(
        "new:p", "v --no-password", "w --new-user-password=x", Run("y --interactive=false", stdin="p\n")
    ),
    "user delete": runs("none"),
    "user get": runs("u", "u --detail"),
    "user grant-role": runs("u r"),
    "user list": runs(""),
    "user passwd": runs(Run("u --interactive=false", stdin="q\n")),
    "user revoke-role": runs("u given"),
    "version": runs(Run("", only_code=True)),
    "watch": runs(
        "", "k end --prefix", "k --rev=1 --prev-kv", "k --rev=1 --progress-notify",
        Run("--interactive", stdin="nope\n"),
        Run("-i", stdin="\n"),
    ),
}  # fmt: skip


def variable(name: str, value: str) -> Run:
    return Run("get k/1", env=((f"ETCDCTL_{name}", value),))


GLOBALS: dict[str, list[Run]] = {
    "auth-jwt-token": runs("get k/1 --auth-jwt-token=x", "get k/1 --auth-jwt-token=x --user=u:p"),
    "cacert": runs("get k/1 --cacert=none.pem", "get k/1 --cacert="),
    "cert": runs("get k/1 --cert=c.pem"),
    "command-timeout": runs(*[f"get k/1 --command-timeout={each}" for each in ("1ns", "x", "9s")]),
    "debug": runs(Run("get k/1 --debug", only_code=True)),
    "dial-timeout": runs("get k/1 --dial-timeout=3s", variable("DIAL_TIMEOUT", "3s")),
    "discovery-srv": runs("get k/1 --discovery-srv="),
    "discovery-srv-name": runs("get k/1 --discovery-srv-name=x"),
    "endpoints": runs("get k/1 --endpoints=127.0.0.1:1 --command-timeout=100ms", "get k/1 --endpoints=ENDPOINT"),
    "help": runs("--help", "get -h"),
    "hex": runs("get k/1 --hex", "get k/1 --hex -w json", variable("HEX", "true")),
    "insecure-discovery": runs("get k/1 --insecure-discovery=false"),
    "insecure-skip-tls-verify": runs("get k/1 --endpoints=http://ENDPOINT --insecure-skip-tls-verify"),
    "insecure-transport": runs(
        "get k/1 --insecure-transport=false --command-timeout=100ms", "get k/1 --insecure-transport"
    ),
    "keepalive-time": runs("get k/1 --keepalive-time=20s"),
    "keepalive-timeout": runs("get k/1 --keepalive-timeout=1s"),
    "key": runs("get k/1 --key=k.pem"),
    "max-recv-bytes": runs("get k/1 --max-recv-bytes=5", "get k/1 --max-recv-bytes=x"),
    "max-request-bytes": runs(
        "put k/1 0123456789 --max-request-bytes=5", "get k/1 --max-request-bytes=-1",
        "get k/1 --max-request-bytes=9 --max-recv-bytes=8",
    ),
    "password": runs("get k/1 --user=u --password=x", "get k/1 --password=x"),
    "user": runs("get k/1 --user=u:x", Run("get k/1 --user=u", stdin="pw\n"), variable("USER", "u:x")),
    "write-out": runs("get k/1 --write-out=json", "get k/1 -w fields", variable("WRITE_OUT", "json")),
}  # fmt: skip

ELSEWHERE: dict[str, str] = {
    "auth enable": "test_cluster.py::test_commands_with_auth_enabled_match_upstream",
    "check datascale": "test_check.py::test_check_output_matches_upstream",
    "check datascale --auto-compact": "test_check.py::test_check_output_matches_upstream",
    "check datascale --auto-defrag": "test_check.py::test_check_output_matches_upstream",
    "check datascale --prefix": "test_check.py::test_check_refuses_prefix_that_already_has_keys",
    "check perf": "test_check.py::test_check_output_matches_upstream",
    "check perf --auto-compact": "test_check.py::test_check_output_matches_upstream",
    "check perf --auto-defrag": "test_check.py::test_check_output_matches_upstream",
    "check perf --prefix": "test_check.py::test_check_refuses_prefix_that_already_has_keys",
    "elect": "test_long_running.py::test_elect_passes_leadership_to_next_candidate_and_notifies_observer",
    "lease keep-alive": "test_long_running.py::test_keep_alive_renews_lease_until_it_is_revoked",
    "lock": "test_long_running.py::test_signal_releases_lock_to_next_waiter",
    "make-mirror": "test_long_running.py::test_make_mirror_copies_existing_keys_and_later_changes",
    "make-mirror --prefix": "test_long_running.py::test_make_mirror_copies_existing_keys_and_later_changes",
    "make-mirror --dest-user": "test_long_running.py::test_make_mirror_authenticates_to_destination",
    "make-mirror --dest-password": "test_long_running.py::test_make_mirror_authenticates_to_destination",
    "move-leader": "test_cluster.py::test_move_leader_errors_match_upstream",
    "watch": "test_long_running.py::test_watch_output_matches_upstream",
    "watch --interactive": "test_long_running.py::test_interactive_watch_skips_invalid_lines_and_exits_at_end_of_input",
    "debug": "test_flags.py::test_debug_prints_effective_flag_values",
    "cacert": "test_flags.py::test_tls_flag_combinations_match_upstream",
    "cert": "test_flags.py::test_tls_flag_combinations_match_upstream",
    "key": "test_flags.py::test_tls_flag_combinations_match_upstream",
    "insecure-transport": "test_flags.py::test_tls_flag_combinations_match_upstream",
    "insecure-skip-tls-verify": "test_flags.py::test_tls_flag_combinations_match_upstream",
    "discovery-srv": "test_flags.py::test_endpoints_are_discovered_from_srv_records",
    "discovery-srv-name": "test_flags.py::test_endpoints_are_discovered_from_srv_records",
    "insecure-discovery": "test_flags.py::test_endpoints_are_discovered_from_srv_records",
    "keepalive-time": "test_flags.py::test_watch_fails_over_from_unresponsive_server",
    "keepalive-timeout": "test_flags.py::test_watch_fails_over_from_unresponsive_server",
    "user": "test_cluster.py::test_commands_with_auth_enabled_match_upstream",
    "password": "test_cluster.py::test_commands_with_auth_enabled_match_upstream",
}  # fmt: skip

HOLES: dict[str, str] = {}


@functools.cache
def upstream_help(*path: str) -> str:
    done = subprocess.run(
        [upstream_binary("etcdctl"), *path, "--help"], capture_output=True, text=True, check=True, env={}
    )
    return done.stdout


def section(text: str, name: str) -> str:
    found = re.search(rf"^{name}:?\n(.*?)(?:\n\n|\Z)", text, re.MULTILINE | re.DOTALL)
    return found[1] if found else ""


def upstream_commands(*path: str) -> list[str]:
    """Return all commands of upstream's etcdctl under the given parent command that have no subcommands."""
    text = upstream_help(*path)
    names = [name for group in re.findall(r" [Cc]ommands:?\n((?:  \S.*\n)+)", text) for name in first_words(group)]
    return [command for name in names for command in upstream_commands(*path, name)] or [" ".join(path)]


def first_words(text: str) -> list[str]:
    return [line.split()[0] for line in text.splitlines()]


def flags_in(text: str) -> list[str]:
    return re.findall(r"^ +(?:-\w, )?--([\w-]+)", text, re.MULTILINE)


@functools.cache
def global_flags() -> list[str]:
    """Return the global flags of upstream's etcdctl."""
    command = [upstream_binary("etcdctl"), "options"]
    return flags_in(subprocess.run(command, capture_output=True, text=True, check=True, env={}).stdout)


def upstream_flags(command: str) -> list[str]:
    """Return upstream's flags for a command and its parent command, or the global flags if `command` is empty."""
    known = global_flags()
    if not command:
        return known
    text = upstream_help(*command.split())
    found = [name for title in ("Flags", "Global Flags") for name in flags_in(section(text, title))]
    return [name for name in found if name not in known and name != "help"]


def covers(found: list[Run], flag: str) -> bool:
    """Return whether any of the runs uses a flag."""
    long = re.compile(rf"(^|\s)--{flag}(=|\s|$)")
    return any(long.search(run.words) for run in found)


def covered_by(command: str, flag: str = "") -> str:
    """Return the tests that cover a command or one of its flags.

    If there are no tests, return the reason listed in HOLES, or "" if no reason is listed.
    """
    name = f"{command} --{flag}" if command and flag else flag or command
    found = GLOBALS.get(flag, []) if not command else RUNS.get(command, [])
    other_test = ELSEWHERE.get(name, "")
    ran = bool(found) if not (command and flag) else covers(found, flag)
    parts = [part for part in ("test_matrix.py" if ran else "", other_test, HOLES.get(name, "")) if part]
    return ", ".join(parts)


def table(output: Callable[[str], object] = print) -> None:
    """Print a table of all etcdctl commands and flags, with the tests that cover them."""
    output("| command | flag | compared in |\n|---|---|---|")
    for flag in upstream_flags(""):
        output(f"| (all) | `--{flag}` | {covered_by('', flag) or '**nowhere**'} |")
    for command in upstream_commands():
        output(f"| `{command}` | | {covered_by(command) or '**nowhere**'} |")
        for flag in upstream_flags(command):
            output(f"| | `--{flag}` | {covered_by(command, flag) or '**nowhere**'} |")


if __name__ == "__main__":
    table()
