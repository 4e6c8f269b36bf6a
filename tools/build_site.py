"""Build the manual as a website in build/site, with Zensical. `make site` installs Zensical and runs this.

The pages are written to be read in the repository, so the site is built from adapted copies. It holds docs/README.md
and every file that links lead to from there. A file outside docs/ becomes a page below repository/.
"""

import json
import os
import re
import shutil
import subprocess
import sys
import tarfile
import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
PICTURES = (".png", ".svg", ".webp")
MERMAID = "@mermaid-js/tiny@12.4.0"  # of the major version that Zensical would load from a CDN

FENCE = re.compile(r" *(`{3,})")
LIST_ITEM = re.compile(r"([-*]|\d+\.) +")
LINK = re.compile(r'(\]\(|src(?:set)?=")(?!\w+:)([^\s)"#]+)')
CODE_SPAN = re.compile(r"`[^`]+`")
ARTICLE = re.compile(r"<article.*?</article>", re.DOTALL)
TAG_OR_FLAG = re.compile(r"<pre.*?</pre>|<[^>]*>|(?<![\w-])(--?[a-z][\w-]*)", re.DOTALL)


def navigation(index: str) -> dict[str, dict[str, str]]:
    """Return the titles and links with which the index's list items begin, by section."""
    sections = {}
    for section in index.split("\n## ")[1:]:
        if pages := re.findall(r"^- \[(.+?)\]\((.+?)\)", section, re.MULTILINE):
            sections[section.partition("\n")[0]] = dict(pages)
    return sections


def adapted_lines(text: str, relink: Callable[[str], str]) -> Iterator[str]:
    """Translate a page from GitHub's Markdown to Python-Markdown's, and replace each relative link by `relink(link)`.

    Python-Markdown needs four spaces for each level of a list and an empty line before an item, and it does not
    unescape a pipe in a table's code span.
    """
    indents = [0]  # the columns at which the text of the open list items begins
    fence = ""
    for line in text.splitlines():
        may_start_list = len(indents) > 1 or not line[:1].isdigit() or line.startswith("1. ")
        while line.strip() and line[: indents[-1]].strip():
            indents.pop()
        margin, line = "    " * (len(indents) - 1), line[indents[-1] :]
        if fence:
            fence = "" if line.strip() == fence else fence
        elif opening := FENCE.match(line):
            fence = opening[1]
        else:
            if may_start_list and (item := LIST_ITEM.match(line)):
                indents.append(indents[-1] + item.end())
                yield ""
            if line.startswith("|"):
                line = CODE_SPAN.sub(lambda span: span[0].replace("\\|", "|"), line)
            line = LINK.sub(lambda link: link[1] + relink(link[2]), line)
        yield margin + line


class Pages:
    """Copies files of the repository at `root` into `folder`, from which Zensical builds the site."""

    def __init__(self, root: Path, folder: Path) -> None:
        self.root = root
        self.folder = folder

    def add(self, file: Path) -> Path:
        """Copy a file and the files that it links to. Return the path of its copy."""
        file = Path(os.path.normpath(file))
        name = file.relative_to(self.root)
        copy = self.folder / (name.relative_to("docs") if name.parts[0] == "docs" else "repository" / name)
        if file.suffix not in (".md", *PICTURES):
            copy = copy.with_name(f"{copy.name}.md")
        if copy.exists():
            return copy
        copy.parent.mkdir(parents=True, exist_ok=True)
        shutil.copyfile(file, copy)  # also a page, because the pages that it links to may link back

        def relink(link: str) -> str:
            if not (file.parent / link).is_file():
                raise SystemExit(f"{name} links to {link}, which is not a file")
            return os.path.relpath(self.add(file.parent / link), copy.parent)

        if file.suffix == ".md":
            copy.write_text("\n".join(adapted_lines(file.read_text(), relink)) + "\n")
        elif file.suffix not in PICTURES:
            listing = f"````{file.suffix[1:]}\n{file.read_text()}\n````"
            copy.write_text(f"---\nsearch:\n  exclude: true\n---\n# {name}\n\n{listing}\n")
        return copy


def fetch_mermaid(folder: Path) -> Path | None:
    """Put Mermaid and its license into a new folder, and return the script. Return None if npm cannot provide it."""
    with tempfile.TemporaryDirectory() as scratch:
        command = ["npm", "pack", "--prefer-offline", "--fetch-retries=0", "--loglevel=error", MERMAID]
        try:
            subprocess.run(command, cwd=scratch, stdout=subprocess.DEVNULL, check=True)
        except (OSError, subprocess.CalledProcessError) as error:
            print(f"The site's diagrams will need the internet, because npm did not fetch Mermaid: {error}")
            return None
        folder.mkdir()
        with tarfile.open(next(Path(scratch).glob("*.tgz"))) as package:
            for name in ("LICENSE", "dist/mermaid.tiny.js"):
                file = package.extractfile(f"package/{name}")
                assert file is not None
                (folder / Path(name).name).write_bytes(file.read())
    return folder / "mermaid.tiny.js"


def load_in_diagram_pages(script: Path, folder: Path) -> None:
    """Make the pages with a diagram load Mermaid from `script`. Zensical then does not load it from a CDN."""
    for page in folder.rglob("*.md"):
        if "```mermaid\n" in (text := page.read_text()):
            page.write_text(f'{text}\n<script src="{os.path.relpath(script, page.parent)}"></script>\n')


def with_unbroken_flags(html: str) -> str:
    """Mark the flags in a page's text for style.css, because browsers break a line after any hyphen."""

    def marked(found: re.Match[str]) -> str:
        return f'<span class="flag">{found[1]}</span>' if found[1] else found[0]

    return ARTICLE.sub(lambda article: TAG_OR_FLAG.sub(marked, article[0]), html)


def main() -> int:
    work, site, index = ROOT / "build/site-source", ROOT / "build/site", ROOT / "docs/README.md"
    for folder in (work, site):
        shutil.rmtree(folder, ignore_errors=True)
    pages = Pages(ROOT, work / "docs")

    def entry(title: str, link: str) -> str:
        path = pages.add(index.parent / link).relative_to(pages.folder)
        return f"{{ {json.dumps(title)} = {json.dumps(str(path))} }}"

    entries = [entry("Home", index.name)]
    for section, links in navigation(index.read_text()).items():
        entries.append(f"{{ {json.dumps(section)} = [{', '.join(entry(*each) for each in links.items())}] }}")
    config = (ROOT / "tools/site/zensical.toml").read_text()
    (work / "zensical.toml").write_text(config.replace("nav = []", f"nav = [{', '.join(entries)}]"))
    shutil.copy(ROOT / "tools/site/style.css", pages.folder)
    if script := fetch_mermaid(pages.folder / "mermaid"):
        load_in_diagram_pages(script, pages.folder)
    if status := subprocess.run(
        [sys.executable, "-m", "zensical", "build", "--strict"], cwd=work, check=False
    ).returncode:
        return status
    for page in (work / "site").rglob("*.html"):
        page.write_text(with_unbroken_flags(page.read_text()))
    (work / "site").rename(site)
    print("To read the site, run: python3 -m http.server --bind 127.0.0.1 --directory build/site")
    return 0


if __name__ == "__main__":
    raise SystemExit(main())
