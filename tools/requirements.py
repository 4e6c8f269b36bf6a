"""Print the dependencies and the `dev` group of pyproject.toml as arguments for pip."""

import tomllib
from pathlib import Path

config = tomllib.loads((Path(__file__).resolve().parent.parent / "pyproject.toml").read_text())
requirements = [*config["project"]["dependencies"], *config["dependency-groups"]["dev"]]
print("\n".join(f'"{requirement}"' for requirement in requirements))
