"""Compare the samples in docs/operate with real output. test_manual.py runs the procedures that change a cluster."""

import re

import pytest

from quorate.ops.keys.export import BYTES_MAX
from quorate.testing import EmbeddedMember
from tests.e2e.deploy.page import commands
from tests.e2e.docs.lab import CREATE, Lab, start
from tests.e2e.docs.samples import assert_sample, unprinted, wait_for_sample
from tests.support.oracle import ROOT
from tests.support.terminal import Terminal
from tests.support.waiting import until

pytestmark = [pytest.mark.process, pytest.mark.tier("ci")]

SLOW, KEYS, EXPORT = "operate/slow-requests.md", "operate/keys.md", "operate/export.md"
DATABASE = b"host=db1\nport=5432\n"
# With this threshold, a list of a few megabytes is slow on any machine.
SETTINGS = 'printf "%s\\n" ETCD_WARNING_APPLY_DURATION=1ms "ETCD_AUDIT_LOG=$DATA_DIR-audit/audit.log" >> "$CONF"'
USERS = """
    quorate certs --client-only app deploy report
    for user in deploy report; do etcdctl user add $user --no-password; etcdctl user grant-role $user root; done
"""
CONFIG_MAP = r"k8s\0\n\x0f\n\x02v1\x12\tConfigMap\x12\x1f\n\x0e\n\x03web\x1a\x07default\x12\r\n\x05color\x12\x04blue"


def sample_cluster(tmp_path_factory):
    """Yield a cluster with the users and keys that the samples show."""
    made = Lab(tmp_path_factory.mktemp("home"))
    try:
        made.run(CREATE)
        made.run_on_each(SETTINGS)
        start(made)
        made.run(USERS)
        made.run("etcdctl put /config/db on; etcdctl put /status/node-1 ok")
        made.run(put_megabytes("/jobs/{done,queued}/{1,2} inventory inventory inventory"))
        yield made
    finally:
        made.discard()


lab = pytest.fixture(sample_cluster, scope="module", name="lab")
own_lab = pytest.fixture(sample_cluster, name="own_lab")  # for a test whose output depends on all keys


def put_megabytes(keys):
    return f"for key in {keys}; do head -c 1000000 /dev/zero | etcdctl put $key; done"


def as_user(user):
    files = f"ETCDCTL_CERT=pki/{user}/client.pem ETCDCTL_KEY=pki/{user}/client-key.pem"
    return f"ETCDCTL_ENDPOINTS=$CLIENT_URL {files}"


def assert_prints_sample(lab, heading, page, index=0):
    assert_sample(lab.run(commands(heading, page)[index]), heading, page, index)


def test_slow_and_clients_name_the_user_that_lists_a_large_prefix(lab):
    lab.run(f"{as_user('report')} etcdctl get --prefix /jobs/ >/dev/null\n" * 2)
    assert_prints_sample(lab, "quorate slow", SLOW)
    assert_prints_sample(lab, "quorate clients", SLOW)


def test_clients_names_a_stalled_watch(lab):
    heading = "Find a stalled watcher"
    pid = int(lab.run(": >events; etcdctl watch --prefix /status/ --rev=1 >events 2>&1 & echo $!"))
    try:
        until(lambda: "PUT" in (lab.directory / "events").read_text())
        lab.run(f"kill -STOP {pid}; {put_megabytes('/status/node-{1..14}')}")
        wait_for_sample(lab, *commands(heading, SLOW), heading, SLOW)
    finally:
        lab.run(f"kill -KILL {pid}")


def test_top_shows_the_documented_summary_and_columns(lab):
    (top,) = commands("quorate top", SLOW)
    summary, table = commands("quorate top", SLOW, "text")[0].split("\n\n")
    variables = dict(line.split("=", 1) for line in lab.run("env | grep -E '^((PYTHON)?PATH=|ETCDCTL_)'").splitlines())
    # The terminal is wide, because the values decide which columns fit a narrow one.
    with Terminal(top.split(), variables, columns=200) as terminal:
        terminal.until(lambda: not unprinted(summary, terminal.text), 60)
        terminal.until(lambda: set(table.splitlines()[0].split()) <= set(terminal.lines[3].split()))


def test_du_shows_the_prefixes_and_the_key_that_fill_the_database(own_lab):
    assert_prints_sample(own_lab, "quorate du", KEYS)
    assert_prints_sample(own_lab, "quorate du", KEYS, 1)


def test_history_and_blame_show_what_happened_to_a_key(lab):
    for replicas in (3, 5):
        lab.run(f"printf 'replicas: {replicas}\\ntimeout: 30\\n' | {as_user('deploy')} etcdctl put /config/app")
    revision = re.findall(r'"mod_revision":(\d+)', lab.run("etcdctl get /config/app -w json"))[0]
    (read,) = commands("Read keys as of a time", KEYS)
    wait_for_sample(lab, read.replace("10 minutes", "1 second"), "Read keys as of a time", KEYS)
    assert "permission denied" in lab.attempt(f"{as_user('app')} etcdctl put /config/app x")[1]
    lab.run("etcdctl del --prefix /config/")

    revisions, diff = commands("quorate history", KEYS)
    wait_for_sample(lab, revisions, "quorate history", KEYS)  # members record the time once per second
    assert_sample(lab.run(re.sub(r"\d+", revision, diff)), "quorate history", KEYS, 1)
    for section in (("List the changes under a prefix", KEYS), ("Find who changed a key", "operate/audit.md")):
        wait_for_sample(lab, *commands(*section), *section)


def test_kubernetes_object_is_printed_as_yaml(lab):
    lab.run(f"printf '{CONFIG_MAP}' | etcdctl put /registry/configmaps/default/web")
    assert_prints_sample(lab, "Read Kubernetes objects", KEYS)


def test_endpoints_are_reported_as_healthy(lab):
    section = ("Routine checks", "operate/operations.md")
    assert_sample(lab.run(commands(*section)[0].splitlines()[0]), *section)


def test_command_runs_under_a_lock(lab):
    assert_prints_sample(lab, "Locks and elections with etcdctl", "operate/locks.md")


def test_certs_lists_the_new_certificates(shell):
    assert_prints_sample(shell, "Create certificates", "operate/certificates.md")


def test_mirror_copies_a_key(shell):
    section = ("Mirror keys to another cluster", "operate/mirror.md")
    with EmbeddedMember() as source, EmbeddedMember() as destination:
        mirror, check = (
            'unset "${!ETCDCTL_@}"; '
            + block.replace("source:2379", source.endpoint).replace("destination:2379", destination.endpoint)
            for block in commands(*section)
        )
        pid = int(shell.run(f"{mirror.strip()} >mirror.log 2>&1 & echo $!"))
        try:
            wait_for_sample(shell, check, *section)
        finally:
            shell.run(f"kill -KILL {pid}")


def put_settings(client):
    client.put("/app/cache", "on")
    client.put("/app/db", DATABASE)
    client.put("/app/leader", "3", lease=client.lease_grant(600).ID)


def values(client):
    return {pair.key: pair.value for pair in client.range("/", prefix=True).kvs}


def test_settings_in_git_are_reviewed_applied_and_rolled_back(shell):
    with EmbeddedMember() as member, member.client() as client:
        put_settings(client)
        before = values(client)
        # In a git hook, the variables GIT_* name the repository of Quorate itself.
        shell.run("""unset "${!GIT_@}"; git init -q settings; cd settings
            git config user.name me; git config user.email me@example.org""")

        def follow(heading, flags="", status=0):
            (script,) = commands(heading, EXPORT)
            setup = f'cd settings; unset "${{!ETCDCTL_@}}" "${{!GIT_@}}"; export ETCDCTL_ENDPOINTS={member.endpoint}'
            code, output = shell.attempt(f"{setup}\n{script.strip()} {flags}")
            assert code == status, output
            return output

        assert_sample(follow("Export a prefix"), "Export a prefix", EXPORT)
        follow("Edit and commit")
        assert_sample(follow("Review an import", status=6), "Review an import", EXPORT)
        assert values(client) == before
        assert_sample(follow("Apply the file", "--yes"), "Apply the file", EXPORT)
        assert values(client) == {**before, b"/app/db": DATABASE.replace(b"db1", b"db2"), b"/app/workers": b"8"}
        follow("Review an import")
        assert_sample(follow("Roll back", "--yes"), "Roll back", EXPORT)
        assert values(client) == before


def test_import_copies_a_prefix_and_undo_reverts_it(shell):
    with (
        EmbeddedMember() as source,
        EmbeddedMember() as destination,
        source.client() as old,
        destination.client() as new,
    ):
        put_settings(old)
        new.put("/app/db", before := b"host=db2\nport=5432\n")

        def follow(heading):
            script = commands(heading, EXPORT)[0].strip()
            script = script.replace("source:2379", source.endpoint).replace("destination:2379", destination.endpoint)
            script = script.replace("cdf818194e3a8c32", f"{new.status().header.cluster_id:x}")
            output = shell.run(f'unset "${{!ETCDCTL_@}}"; {{ {script} --yes; }} 2>&1')
            assert_sample(output.replace(destination.endpoint, "destination:2379"), heading, EXPORT)

        follow("Copy a prefix once")
        follow("Change the prefix")
        follow("Revert an import")
        assert values(new) == {b"/app/db": before, b"/test/app/cache": b"on", b"/test/app/db": DATABASE}


def test_the_export_format_has_the_size_limit_of_a_file():
    assert f"| It exceeds {BYTES_MAX >> 20} MiB," in (ROOT / "docs/reference/export-format.md").read_text()


def test_undo_brings_back_one_key(shell):
    section = ("Bring back one key", "recover/undo.md")
    with EmbeddedMember() as member, member.client() as client:
        client.put("/routes/1", "one")
        client.delete("/routes/1")
        script = f'unset "${{!ETCDCTL_@}}"; ETCDCTL_ENDPOINTS={member.endpoint} {commands(*section)[0].strip()} --yes'
        assert_sample(shell.run(script), *section)


def test_undo_brings_back_keys_from_a_snapshot_file(shell):
    section = ("Undo from a snapshot file", "recover/undo.md")
    with EmbeddedMember() as member:
        script = f"""unset "${{!ETCDCTL_@}}"; export ETCDCTL_ENDPOINTS={member.endpoint}
            etcdctl put /config/cache 1; etcdctl put /config/db 2; etcdctl snapshot save snapshot.db
            etcdctl del --prefix /config/"""
        assert_sample(shell.run(f"{{ {script}; }} >/dev/null 2>&1; {commands(*section)[0].strip()} --yes"), *section)


def test_clients_names_the_user_whose_writes_waited(lab):
    # This test is the last, because its writes would change what `quorate du` shows.
    section = ("Find a flood of writes", "operate/noisy-clients.md")
    flood = f"{as_user('deploy')} quorate benchmark put --clients=300 --total=300 --val-size=100000"
    wait_for_sample(lab, f"{flood}\n{commands(*section)[0].strip()} --limit=1", *section)
