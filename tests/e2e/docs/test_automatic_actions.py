"""Compares the names and defaults in the page on automatic actions with the source and the deployment files."""

import re

import pytest

from quorate.cli.etcd.flags import FLAGS
from quorate.ops.doctor.runbooks import RUNBOOKS
from quorate.server.autopilot.journal import COUNTED
from tests.support.oracle import ROOT

CONCEPTS = ROOT / "docs/concepts"
GUIDE = (CONCEPTS / "automatic-actions.md").read_text()


def rows(page):
    return [line.strip("| ").split(" | ") for line in page.splitlines() if line.startswith("| ")]


LINKED = "".join((CONCEPTS / page).read_text() for page in set(re.findall(r"\(([\w./-]+\.md)", GUIDE)))

# Log messages that the page leaves to these pages.
ELSEWHERE = {
    "concepts/autopilot.md": ["autopilot action"],
    "concepts/membership.md": ["it was removed from its cluster", "has the same cluster ID and member ID"],
    "concepts/reliability.md": ["internal error"],
    "concepts/self-repair.md": ["the data directory is a copy", "has already been bootstrapped"],
    "reference/integrity.md": ["kept the old database"],
    "reference/limits.md": ["a limit acted on a client"],
    "operate/certificates.md": ["reloaded trusted CA file"],
    "operate/users.md": ["enabled authentication"],
    "recover/troubleshooting.md": ["dropped log lines", "joining the running cluster", "padded the WAL"],
}


def assert_known(pattern, text, known):
    names = re.findall(pattern, text)
    assert names
    assert [name for name in names if name not in known] == []


def test_flags_exist():
    assert_known(r"`--([\w-]+)", GUIDE, FLAGS)


def test_checks_alerts_and_autopilot_actions_exist():
    alerts = re.findall(r"alert: (\w+)", (ROOT / "deploy/prometheus/etcd-alerts.yaml").read_text())
    assert_known(r"`(etcd[A-Z]\w+)`", LINKED, alerts)
    assert_known(r"`([\w-]+)`\]\(\.\./reference/runbooks\.md", LINKED, RUNBOOKS)
    actions = (ROOT / "docs/reference/metrics.md").read_text().partition("| Action | Reasons |")[2]
    assert_known(r"\n\| `(.*?)`", actions, dict(COUNTED))


def test_log_messages_are_in_the_source():
    source = "".join(path.read_text() for path in ROOT.glob("src/quorate/**/*.py") if "doctor" not in path.parts)
    strings = "\n".join(re.findall('".*"', re.sub('(?s)""".*?"""', "", source)))
    assert_known(r" \(`(.*?)`\)", GUIDE.partition("## Actions by setting")[2], strings)
    for page, messages in ELSEWHERE.items():
        for message in messages:
            assert f"`{message}`" in (ROOT / "docs" / page).read_text()
            assert message in strings


@pytest.mark.parametrize(
    "flag", ["auto-membership", "autopilot", "limit-prefix-growth", "fair-admission", "backup-restore-if-empty"]
)
def test_defaults_match_the_flags_and_the_deployment_files(flag):
    (row,) = [row for row in rows(GUIDE) if row[0] == f"`--{flag}`"]
    plain, files, static_pod, kubeadm = (cell.startswith("**On**") for cell in row[1:5])

    def is_on(path):
        text = re.sub("#.*", "", (ROOT / "deploy" / path).read_text())
        setting = re.search(rf'ETCD_{flag.upper().replace("-", "_")}\b[^"]*"(\w+)"', text)
        return setting[1] == "true" if setting else plain

    assert FLAGS[flag].value is plain
    assert is_on("kubernetes/kubeadm.yaml") == kubeadm
    assert is_on("kubernetes/etcd.yaml") == static_pod
    for path in ("systemd/etcd.conf", "compose/compose.yaml", "local/etcd.conf"):
        assert is_on(path) == files, path
