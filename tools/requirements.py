"""Print the `dev` dependency group of pyproject.toml as arguments for pip."""

import tomllib
from pathlib import Path

config = tomllib.loads((Path(__file__).resolve().parent.parent / "pyproject.toml").read_text())
print("\n".join(f'"{requirement}"' for requirement in config["dependency-groups"]["dev"]))
