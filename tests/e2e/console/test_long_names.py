"""A name that the console shortens keeps its end, where similar names differ."""

from pathlib import Path

import pytest

from quorate.client import BlockingClient
from tests.e2e.console.browser import Browser
from tests.e2e.console.pages import FITS, HTML, navigate
from tests.e2e.console.serving import Console
from tests.support.waiting import until

pytestmark = [pytest.mark.process, pytest.mark.tier("ci")]

POD = "prometheus-kube-prometheus-stack-operator-admission-webhook-" * 2 + "7d9f8b6c5d-"
ENDS = ["q4w8z", "x2k9p"]


def visible(page: Browser, selector: str) -> list[str]:
    """Return the characters of each matching element that are not clipped."""
    return list(
        page.run(f"""[...document.querySelectorAll({selector!r})].map(element => {{
            const texts = document.createTreeWalker(element, NodeFilter.SHOW_TEXT), range = new Range();
            let seen = '';
            for (let text; text = texts.nextNode(); )
                for (let at = 0; at < text.length; at++) {{
                    range.setStart(text, at);
                    range.setEnd(text, at + 1);
                    const {{x, y, width, height}} = range.getBoundingClientRect();
                    if (document.elementFromPoint(x + width / 2, y + height / 2) === text.parentElement)
                        seen += text.data[at];
                }}
            return seen;
        }})""")
    )


@pytest.mark.parametrize("width", [1400, 390])
def test_keys_and_space_pages_show_both_ends_of_a_long_name(page: Browser, client: BlockingClient, width: int) -> None:
    def check(selector: str, start: str, end: str = "") -> None:
        names = until(lambda: len(found := visible(page, selector)) == 2 and found)
        assert sorted(name.removesuffix(end)[-5:] for name in names) == ENDS
        assert all(name.startswith(start) and len(name) < len(POD) for name in names)
        assert page.run(FITS)

    for end in ENDS:
        revision = client.put(f"{POD}{end}/k", "x" * 100_000).header.revision
    client.compact(revision, physical=True)  # the space page also lists the history of other tests
    page.size(width, 800)
    try:
        navigate(page, "#/keys")
        check(".tree a", "prom", "/")
        assert page.run("document.querySelector('.tree a').title") == f"{POD}{ENDS[0]}/"
        page.press("/")
        page.type("/k")
        check(".tree:not([hidden]) a:has(mark)", "prom", "/k")
        navigate(page, "#/space")
        page.click("Rescan")
        check(".tile[title^=prom] .name", "prom", "/")
        page.size(width, 2000)
        until(lambda: sorted(visible(page, "tbody .key")) == [f"{POD}{end}/" for end in ENDS])
    finally:
        page.size(1280, 800)


@pytest.mark.parametrize("text", [HTML, "title"], ids=["across the split", "at the end"])
def test_search_marks_the_whole_match_as_text(page: Browser, client: BlockingClient, text: str) -> None:
    client.put(f"/a/{HTML}", "")
    navigate(page, "#/keys")
    page.until("document.querySelector('[role=treeitem]')")
    page.press("/")
    page.type(text)
    assert page.until("document.querySelector('.tree a:has(mark)')?.textContent") == f"/a/{HTML}"
    assert page.run("[...document.querySelectorAll('mark')].map(each => each.textContent).join('')") == text
    assert page.run("document.querySelectorAll('main img').length") == 0


def test_delete_preview_keeps_the_end_of_a_very_long_key(served: Console, client: BlockingClient) -> None:
    for end in ENDS:
        client.put(f"/d/{'é' * 5000}{end}", "")
    names = served.get("doomed?key=/d/&prefix=1")["keys"]
    assert names == [f"/d/{'%C3%A9' * 497}...{'%C3%A9' * 495}{end}" for end in ENDS]


def test_downloaded_file_name_keeps_the_end_of_the_prefix(
    page: Browser, client: BlockingClient, tmp_path: Path
) -> None:
    prefix = POD + ENDS[0]
    client.put(f"{prefix}/k", "")
    page.download_to(tmp_path)
    navigate(page, f"#/keys?in={prefix}/")
    page.click("Download")
    page.click("Save file")
    until((tmp_path / f"{prefix[:30]}-{prefix[-29:]}.json").exists)
