"""The shape of the source: limits that hold it, and the picture of its rooms in docs/architecture.md.

    python tools/structure.py            draw the picture from the imports
    python tools/structure.py --check    say what is beyond a limit, or no longer as drawn, and exit with 1

A room is a folder directly below src/quorate. No module has more than 800 lines, no function more than 60, no
constructor more than 8 parameters, unless the line above its `def` is a comment that says why. No files import each
other in a circle; imports for type checkers count.
"""

from __future__ import annotations

import ast
import re
import sys
from collections.abc import Iterator, Mapping
from graphlib import CycleError, TopologicalSorter
from pathlib import Path

ROOT = Path(__file__).parent.parent
SOURCE = ROOT / "src"
PAGE = ROOT / "docs/architecture.md"
MODULE_LINES, FUNCTION_LINES, PARAMETERS = 800, 60, 8

Imports = Mapping[str, set[str]]


def module_name(path: Path) -> str:
    """Return what a file is imported as."""
    return ".".join(path.relative_to(SOURCE).with_suffix("").parts).removesuffix(".__init__")


def imported(tree: ast.Module, modules: Mapping[str, object]) -> Iterator[str]:
    """Yield the modules of ours that one imports."""
    for node in ast.walk(tree):
        names: list[str] = []
        if isinstance(node, ast.Import):
            names = [alias.name for alias in node.names]
        elif isinstance(node, ast.ImportFrom):
            names = [f"{node.module}.{alias.name}" for alias in node.names]
        for name in names:
            known = name if name in modules else name.rpartition(".")[0]
            if known in modules:
                yield known


def beyond_limits(name: str, text: str, tree: ast.Module) -> Iterator[str]:
    """Yield a sentence for whatever is too long in a module, or takes too much."""
    lines = text.splitlines()
    if len(lines) > MODULE_LINES:
        yield f"{name} has {len(lines)} lines"
    for node in ast.walk(tree):
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
            length = (node.end_lineno or 0) - node.lineno + 1
            taken = len(node.args.args) + len(node.args.kwonlyargs) - 1
            above = min([node.lineno, *(one.lineno for one in node.decorator_list)]) - 2
            if lines[above].lstrip().startswith("#"):
                continue
            if length > FUNCTION_LINES:
                yield f"{name}:{node.lineno}: {node.name} has {length} lines"
            if node.name == "__init__" and taken > PARAMETERS:
                yield f"{name}:{node.lineno}: a constructor with {taken} parameters"


def rooms_of(imports: Imports) -> dict[str, set[str]]:
    """Return which rooms each room uses."""
    rooms: dict[str, set[str]] = {path.parent.name: set() for path in SOURCE.glob("quorate/*/__init__.py")}
    for name, used in imports.items():
        room = f"{name}.".split(".")[1]
        if room in rooms:
            rooms[room] |= {f"{other}.".split(".")[1] for other in used} & rooms.keys() - {room}
    return rooms


def picture(rooms: Mapping[str, set[str]]) -> str:
    """Return a flowchart of the rooms, from the top; an arrow that follows from two others is left out."""
    below: dict[str, set[str]] = {}
    arrows: dict[str, set[str]] = {}
    for room in TopologicalSorter(rooms).static_order():
        used = rooms[room]
        below[room] = used.union(*(below[one] for one in used))
        arrows[room] = used - set().union(*(below[one] for one in used))
    lines = [
        f"    {room} --> {' & '.join(sorted(arrows[room]))}"
        for room in sorted(rooms, key=lambda room: (-len(below[room]), room))
        if arrows[room]
    ]
    return "\n".join(["```mermaid", "flowchart TD", *lines, "```"])


def main() -> int:
    """Draw, or check."""
    paths = {module_name(path): path for path in SOURCE.rglob("*.py") if not path.stem.endswith("_pb2")}
    imports: dict[str, set[str]] = {}
    wrong: list[str] = []
    for name, path in paths.items():
        text = path.read_text()
        tree = ast.parse(text)
        imports[name] = set(imported(tree, paths)) - {name}
        wrong += beyond_limits(name, text, tree)
    try:
        TopologicalSorter(imports).prepare()
    except CycleError as circle:
        wrong.append(f"files import each other in a circle: {' <- '.join(circle.args[1])}")
    page = PAGE.read_text()
    drawn = re.sub(r"```mermaid\n.*?```", picture(rooms_of(imports)), page, count=1, flags=re.DOTALL)
    if "--check" not in sys.argv:
        PAGE.write_text(drawn)
        return 0
    if drawn != page:
        wrong.append(f"{PAGE.relative_to(ROOT)} shows other rooms than there are: run `make docs`")
    print("\n".join(wrong), end="\n" if wrong else "")
    return 1 if wrong else 0


if __name__ == "__main__":
    raise SystemExit(main())
