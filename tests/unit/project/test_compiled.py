"""The compiled modules avoid constructs whose behavior mypyc silently changes.

Checked with mypyc 2.4. Constructs that it refuses to build, such as `break` inside a `finally`, need no rule here. Two
more traps cannot be detected from the source alone:

- `data[a:b]` on bytes raises SystemError instead of returning b"" when b < a.
- An object whose type is optional is truthy even if its `__len__` is 0.
"""

import ast
import fnmatch
import importlib.util
import tomllib
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[3]
SCOPES = (ast.FunctionDef, ast.Lambda, ast.ClassDef)

Found = Iterator[tuple[int, str]]


def compiled_modules() -> list[str]:
    spec = importlib.util.spec_from_file_location("compiled", ROOT / "tools/compiled.py")
    assert spec is not None
    assert spec.loader is not None
    tool = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(tool)
    names: list[str] = tool.compiled_modules(ROOT)
    return names


def inside(scope: ast.AST) -> Iterator[ast.AST]:
    """Yield the nodes of a function, without those of nested functions and classes."""
    for node in ast.iter_child_nodes(scope):
        yield node
        if not isinstance(node, SCOPES):
            yield from inside(node)


def functions(tree: ast.AST) -> Iterator[ast.FunctionDef]:
    return (node for node in ast.walk(tree) if isinstance(node, ast.FunctionDef))


def exception_name_reused_for_another_type(tree: ast.AST) -> Found:
    """Find a variable that `except ... as` clauses reuse for different exception types.

    mypyc gives the variable the type from the first clause, so another exception type causes a TypeError.
    """
    for function in functions(tree):
        kinds: dict[str, str] = {}
        for node in inside(function):
            if isinstance(node, ast.ExceptHandler) and node.name and node.type:
                kind = ast.unparse(node.type)
                if kinds.setdefault(node.name, kind) != kind:
                    yield node.lineno, f"`{node.name}` is {kinds[node.name]} before and {kind} here"


def loop_reassigns_its_iterable(tree: ast.AST) -> Found:
    """Find `for` loops that reassign the variable holding their list or the end of their range.

    Unlike an interpreted loop, a compiled loop reads that variable again in each iteration.
    """
    for loop in ast.walk(tree):
        if isinstance(loop, ast.For):
            names = {node.id for node in ast.walk(loop.iter) if isinstance(node, ast.Name)}
            for node in (node for statement in loop.body for node in ast.walk(statement)):
                if isinstance(node, ast.Name) and isinstance(node.ctx, ast.Store) and node.id in names:
                    yield node.lineno, f"`{node.id}` is reassigned in the loop over it"


def yield_inside_try_or_with(tree: ast.AST) -> Found:
    """A compiled generator skips its `finally` if it is dropped early, and may crash on `throw()`."""
    for function in functions(tree):
        for node in inside(function):
            if isinstance(node, (ast.Try, ast.With)) and any(
                isinstance(part, (ast.Yield, ast.YieldFrom)) for part in inside(node)
            ):
                yield node.lineno, f"`{function.name}` yields inside try or with"


def fixed_width_integer(tree: ast.AST) -> Found:
    """mypyc's fixed-width integers wrap around on overflow."""
    for node in ast.walk(tree):
        if isinstance(node, ast.ImportFrom) and node.module == "mypy_extensions":
            for name in node.names:
                if name.name in ("i64", "i32", "i16", "u8"):
                    yield node.lineno, f"{name.name} wraps around"


RULES = [
    exception_name_reused_for_another_type,
    loop_reassigns_its_iterable,
    yield_inside_try_or_with,
    fixed_width_integer,
]


@pytest.mark.tier("ci")
def test_compiled_modules_avoid_miscompiled_constructs() -> None:
    found = []
    names = compiled_modules()
    assert "quorate.server.consensus.raft_loop" in names
    for name in names:
        path = ROOT / "src" / (name.replace(".", "/") + ".py")
        tree = ast.parse(path.read_text())
        found += [f"{path.relative_to(ROOT)}:{line}: {text}" for rule in RULES for line, text in rule(tree)]
    assert found == []


@pytest.mark.parametrize(
    ("rule", "source"),
    [
        (RULES[0], "try: f()\nexcept KeyError as e: g(e)\nexcept OSError as e: g(e)"),
        (RULES[0], "try: f()\nexcept KeyError as e: g(e)\ntry: f()\nexcept Exception as e: g(e)"),
        (RULES[1], "for i in range(n): n = 3"),
        (RULES[1], "for i, x in enumerate(xs):\n  if x: xs = []"),
        (RULES[2], "try: yield 1\nfinally: f()"),
        (RULES[2], "with f(): yield 1"),
        (RULES[3], "from mypy_extensions import i64"),
    ],
)
def test_each_rule_detects_its_construct(rule: Callable[[ast.AST], Found], source: str) -> None:
    body = "def function():\n" + "".join(f"  {line}\n" for line in source.splitlines())
    assert list(rule(ast.parse(body)))


@pytest.mark.parametrize("key", ["compiled", "interpreted", "client", "hot"])
def test_every_compile_pattern_matches_a_module(key: str) -> None:
    """A pattern that matches no module would silently leave the intended module uncompiled or unoptimized."""
    source = ROOT / "src"
    modules = [".".join(path.relative_to(source).with_suffix("").parts) for path in source.rglob("*.py")]
    candidates = compiled_modules() if key in ("client", "hot") else modules
    patterns = tomllib.loads((ROOT / "pyproject.toml").read_text())["tool"]["quorate"][key]
    assert patterns
    assert [pattern for pattern in patterns if not fnmatch.filter(candidates, pattern)] == []
