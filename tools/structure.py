"""Check the structure of the source, and draw the package diagram of the architecture page.

    python tools/structure.py            draw the diagram from the imports
    python tools/structure.py --check    report exceeded limits and an outdated diagram, and exit with 1

The limits are the constants below. A function may exceed its limits if the comment above it starts with "# Long:" and
gives the reason. Import cycles are errors; imports under TYPE_CHECKING count too.
"""

import ast
import re
import sys
from collections.abc import Iterator, Mapping
from graphlib import CycleError, TopologicalSorter
from pathlib import Path

ROOT = Path(__file__).parent.parent
SOURCE = ROOT / "src"
PAGE = ROOT / "docs/develop/architecture.md"
MODULE_LINES, FUNCTION_LINES, PARAMETERS = 800, 60, 8
BRANCHES = 20  # per function, in the packages of BRANCHES_LIMITED
BRANCHES_LIMITED = ("quorate.ops.backup",)
WAIVER = "# Long:"

Imports = Mapping[str, set[str]]


def module_name(path: Path) -> str:
    """Return the dotted name of a source file."""
    return ".".join(path.relative_to(SOURCE).with_suffix("").parts).removesuffix(".__init__")


def imported_modules(tree: ast.Module, modules: Mapping[str, object]) -> Iterator[str]:
    """Yield the Quorate modules that a module imports."""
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


def branches(function: ast.AST) -> int:
    """Count the conditions, loops and exception handlers, including comprehensions and boolean operators."""
    count = 0
    for node in ast.walk(function):
        if isinstance(node, ast.BoolOp):
            count += len(node.values) - 1
        elif isinstance(node, ast.comprehension):
            count += 1 + len(node.ifs)
        else:
            count += isinstance(
                node, ast.If | ast.IfExp | ast.For | ast.AsyncFor | ast.While | ast.ExceptHandler | ast.match_case
            )
    return count


def limit_violations(name: str, text: str, tree: ast.Module) -> Iterator[str]:
    """Yield a message for each limit that a module exceeds."""
    lines = text.splitlines()
    if len(lines) > MODULE_LINES:
        yield f"{name} has {len(lines)} lines"
    for node in ast.walk(tree):
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
            length = (node.end_lineno or 0) - node.lineno + 1
            parameters = len(node.args.args) + len(node.args.kwonlyargs) - 1
            above = min([node.lineno, *(each.lineno for each in node.decorator_list)]) - 2
            if lines[above].lstrip().startswith(WAIVER):
                continue
            if length > FUNCTION_LINES:
                yield f"{name}:{node.lineno}: {node.name} has {length} lines"
            if name.startswith(BRANCHES_LIMITED) and (count := branches(node)) > BRANCHES:
                yield f"{name}:{node.lineno}: {node.name} has {count} branches"
            if node.name == "__init__" and parameters > PARAMETERS:
                yield f"{name}:{node.lineno}: a constructor with {parameters} parameters"


def packages_of(imports: Imports) -> dict[str, set[str]]:
    """Return which packages each package uses."""
    packages: dict[str, set[str]] = {path.parent.name: set() for path in SOURCE.glob("quorate/*/__init__.py")}
    for name, used in imports.items():
        package = f"{name}.".split(".")[1]
        if package in packages:
            packages[package] |= {f"{other}.".split(".")[1] for other in used} & packages.keys() - {package}
    return packages


def diagram(packages: Mapping[str, set[str]]) -> str:
    """Return a Mermaid flowchart of package dependencies, top layer first, without transitive edges."""
    dependencies: dict[str, set[str]] = {}
    arrows: dict[str, set[str]] = {}
    for package in TopologicalSorter(packages).static_order():
        used = packages[package]
        dependencies[package] = used.union(*(dependencies[each] for each in used))
        arrows[package] = used - set().union(*(dependencies[each] for each in used))
    lines = [
        f"    {package} --> {' & '.join(sorted(arrows[package]))}"
        for package in sorted(packages, key=lambda package: (-len(dependencies[package]), package))
        if arrows[package]
    ]
    return "\n".join(["```mermaid", "flowchart TD", *lines, "```"])


def main() -> int:
    """Update the diagram, or with --check report problems. Return the exit status."""
    paths = {module_name(path): path for path in SOURCE.rglob("*.py") if not path.stem.endswith("_pb2")}
    imports: dict[str, set[str]] = {}
    problems: list[str] = []
    for name, path in paths.items():
        text = path.read_text()
        tree = ast.parse(text)
        imports[name] = set(imported_modules(tree, paths)) - {name}
        problems += limit_violations(name, text, tree)
    try:
        TopologicalSorter(imports).prepare()
    except CycleError as cycle:
        problems.append(f"import cycle: {' <- '.join(cycle.args[1])}")
    page = PAGE.read_text()
    updated_page = re.sub(r"```mermaid\n.*?```", diagram(packages_of(imports)), page, count=1, flags=re.DOTALL)
    if "--check" not in sys.argv:
        PAGE.write_text(updated_page)
        return 0
    if updated_page != page:
        problems.append(f"{PAGE.relative_to(ROOT)} has an outdated diagram: run `make docs`")
    print("\n".join(problems), end="\n" if problems else "")
    return 1 if problems else 0


if __name__ == "__main__":
    raise SystemExit(main())
