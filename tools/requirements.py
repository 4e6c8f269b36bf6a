"""Print a dependency group of pyproject.toml as arguments for pip. The default is `dev` with the dependencies."""

import sys
import tomllib
from pathlib import Path

config = tomllib.loads((Path(__file__).resolve().parent.parent / "pyproject.toml").read_text())
groups = config["dependency-groups"]
requirements = groups[sys.argv[1]] if sys.argv[1:] else [*config["project"]["dependencies"], *groups["dev"]]
print("\n".join(f'"{requirement}"' for requirement in requirements))
