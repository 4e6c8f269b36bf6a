"""Tests that the generated command reference is up to date and complete."""

import re
import subprocess
import sys

from tests.support.oracle import ROOT

# The page leaves out help, and documents hidden commands under the program that they come from.
NOT_LISTED = (
    r".* (help|options)|etcdctl (doctor|top|du|history|console|snapshot (restore|status))|etcdutl snapshot save"
)


def test_the_command_reference_is_current():
    subprocess.run([sys.executable, "tools/gen_commands_doc.py", "--check"], cwd=ROOT, check=True)


def test_every_public_command_has_a_section_or_a_row_with_its_flags():
    page = (ROOT / "docs/reference/commands.md").read_text()
    sections = dict(re.findall(r"^##+ ([^\n]+)\n(.*?)(?=^##|\Z)", page, re.MULTILINE | re.DOTALL))
    sections |= dict(re.findall(r"^\| `(\w+(?: (?!key\b)[a-z][\w-]*)*)(.*)", page, re.MULTILINE))
    listing = (ROOT / "tests/compat/released/surface.txt").read_text()
    entry = r"^(?:command|flag) ((?:quorate|etcdctl|etcdutl|etcd gateway|etcd grpc-proxy)(?: \w\S*)*)(?: (-\S+))?$"
    entries = [each for each in re.findall(entry, listing, re.MULTILINE) if not re.fullmatch(NOT_LISTED, each[0])]
    assert len(entries) > 400
    for command, flag in entries:
        if command not in sections:  # a group without flags
            assert not flag, (command, flag)
            assert any(each.startswith(f"{command} ") for each in sections), command
            continue
        text = sections[command]
        if command in ("etcdctl", "quorate", "quorate benchmark"):
            text += sections["Global flags"]
        assert not flag or re.search(rf"(?:^\| |[,:|]\s)`{flag}[` =]", text, re.MULTILINE), (command, flag)
