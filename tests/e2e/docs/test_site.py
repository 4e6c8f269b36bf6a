"""Tests how tools/build_site.py adapts the pages for the site generator. `make site` runs the generator itself."""

import sys

import pytest

from tests.support.oracle import ROOT, run
from tools.build_site import Pages, adapted_lines, fetch_mermaid, load_in_diagram_pages, with_unbroken_flags


def adapted(*lines):
    return list(adapted_lines("\n".join(lines), str.upper))


def test_the_chart_and_the_headline_figures_show_the_current_measurements():
    done = run(sys.executable, "tools/gen_chart.py", "--check", env={"PYTHONPATH": "src:."}, cwd=ROOT)
    assert done.returncode == 0, done.stderr


def test_blocks_in_list_items_are_indented_by_four_spaces_per_level():
    steps = adapted("1. Stop:", "   ```sh", "   stop", "     --now", "   ```", "2. Check", "   - a", "     b", "End")
    assert steps == [
        *("", "1. Stop:", "    ```sh", "    stop", "      --now", "    ```"),
        *("", "2. Check", "", "    - a", "        b", "End"),
    ]


def test_code_blocks_and_wrapped_sentences_are_not_changed():
    lines = ["```yaml", "- name: [a](b)", "  key: 1", "| `a \\| b` |", "```", "The port is", "2379. It is open."]
    assert adapted(*lines) == lines


def test_a_pipe_in_a_table_is_unescaped_only_in_code():
    assert adapted("| `a \\| b` | c \\| d |") == ["| `a | b` | c \\| d |"]


def test_only_flags_in_the_text_of_a_page_are_marked():
    html = '<nav>--a</nav><article><pre>--b</pre><td><a href="#--c">re-run <code>{}=1 {}</code></a></td></article>'
    marked = [f'<span class="flag">{flag}</span>' for flag in ("--max-txn-ops", "-w")]
    assert with_unbroken_flags(html.format("--max-txn-ops", "-w")) == html.format(*marked)


@pytest.fixture
def repository(tmp_path):
    for name, text in {
        "docs/README.md": "[a](deploy/a.md#top) [etcd](https://etcd.io)",
        "docs/deploy/a.md": '[unit](../../deploy/etcd.service) [readme](../../README.md) <img src="../b.svg">',
        "docs/b.svg": "<svg/>",
        "docs/unlinked.md": "",
        "deploy/etcd.service": "[Unit]",
        "README.md": "[manual](docs/README.md#start)",
    }.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
    return tmp_path


def test_linked_files_outside_docs_become_pages(repository):
    site = repository / "site"
    Pages(repository, site).add(repository / "docs/README.md")
    files = {str(file.relative_to(site)): file.read_text().strip() for file in site.rglob("*") if file.is_file()}
    assert files.pop("repository/deploy/etcd.service.md").endswith("# deploy/etcd.service\n\n````service\n[Unit]\n````")
    assert files == {
        "README.md": "[a](deploy/a.md#top) [etcd](https://etcd.io)",
        "deploy/a.md": "[unit](../repository/deploy/etcd.service.md) [readme](../repository/README.md) "
        '<img src="../b.svg">',
        "b.svg": "<svg/>",
        "repository/README.md": "[manual](../README.md#start)",
    }


def test_a_link_to_a_folder_is_refused(repository):
    (repository / "README.md").write_text("[files](deploy)")
    with pytest.raises(SystemExit, match=r"README\.md links to deploy, which is not a file"):
        Pages(repository, repository / "site").add(repository / "docs/README.md")


def test_only_pages_with_a_diagram_load_the_sites_own_mermaid(tmp_path):
    (tmp_path / "a").mkdir()
    (tmp_path / "a/diagram.md").write_text("```mermaid\nflowchart TD\n```\n")
    (tmp_path / "plain.md").write_text("text\n")
    load_in_diagram_pages(tmp_path / "m.js", tmp_path)
    assert (tmp_path / "a/diagram.md").read_text().endswith('```\n\n<script src="../m.js"></script>\n')
    assert (tmp_path / "plain.md").read_text() == "text\n"


def test_build_without_npm_warns_that_diagrams_need_the_internet(tmp_path, monkeypatch, capsys):
    monkeypatch.setenv("PATH", str(tmp_path))
    assert fetch_mermaid(tmp_path / "mermaid") is None
    assert "diagrams will need the internet" in capsys.readouterr().out
