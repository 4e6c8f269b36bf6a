"""Tests that a sample may differ from the output in its figures, but not in its words."""

import re

import pytest

from tests.e2e.docs.samples import unprinted
from tests.support.oracle import ROOT

OUTPUT = "NAME   ID                SIZE\netcd2  8e9e05c52164694d  980 kB\nDone in 1m2.5s: /tmp/x/saved.db\n"


def test_figures_widths_and_elided_text_may_differ():
    assert unprinted("NAME ID SIZE\netcd1 a91bc3c398fb3c1 1.2 MB\n...\nDone in 40 ms: .../saved.db\n", OUTPUT) == []


@pytest.mark.parametrize("line", ["NAME ID", "NAME SIZE ID", "Finished in 2 s: ...", "etcd1 a91bc3c398fb3c1 unknown"])
def test_other_words_are_reported(line):
    assert unprinted(line, OUTPUT) == [line]


def test_no_page_counts_the_checks_or_alerts():
    """Write `... checks` in a sample, so that a new check changes no page."""
    pages = [ROOT / "README.md", *ROOT.glob("docs/**/*.md")]
    assert [page.name for page in pages if re.search(r"(?<![\d.])\d\d+ (checks|alerts)\b", page.read_text())] == []
