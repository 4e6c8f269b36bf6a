"""List the modules that mypyc compiles and those that the C compiler optimizes.

Both lists come from the patterns under [tool.quorate] in pyproject.toml.
"""

import fnmatch
import functools
import tomllib
from pathlib import Path


def compiled_modules(root: Path) -> list[str]:
    """Return the dotted names, sorted. Package modules (__init__) hold no code and stay as they are."""
    source = root / "src"
    names = [
        ".".join(path.relative_to(source).with_suffix("").parts)
        for path in sorted(source.glob("quorate/**/*.py"))
        if path.name != "__init__.py"
    ]
    return [name for name in names if matches(root, "compiled", name) and not matches(root, "interpreted", name)]


def client_modules(root: Path) -> list[str]:
    """Return the compiled modules that clients need too. They form a separate library."""
    return [name for name in compiled_modules(root) if matches(root, "client", name)]


def hot_modules(root: Path) -> list[str]:
    """Return the compiled modules in which a busy member spends its time."""
    return [name for name in compiled_modules(root) if matches(root, "hot", name)]


def matches(root: Path, key: str, name: str) -> bool:
    """Return whether one of the patterns under `key` matches the module."""
    patterns = settings(root)[key]
    return any(fnmatch.fnmatchcase(name, pattern) for pattern in patterns)


@functools.cache
def settings(root: Path) -> dict[str, list[str]]:
    """Return the table of patterns."""
    table: dict[str, list[str]] = tomllib.loads((root / "pyproject.toml").read_text())["tool"]["quorate"]
    return table
