"""The names of the metrics that members declare, and of those that Quorate's tools read."""

import ast
import re

from quorate.base.backup_status import METRICS
from quorate.http.collect import FAMILIES
from quorate.runtime.audit.sink import FAMILIES as AUDIT_FAMILIES
from tests.support.oracle import ROOT

DECLARED = {*FAMILIES, *AUDIT_FAMILIES, *[name for _, name, _, _ in METRICS]}
NAME = r"(?:etcd|quorate|grpc_server|process|os|go)_\w+"


def family_of(series):
    """Return a series' name without its labels, and without the suffix that a histogram adds."""
    name = re.match(r"\w*", series)[0]
    return name if name in DECLARED else re.sub("_(bucket|count|sum)$", "", name)


def _names_in(source):
    """Yield the strings that have the form of a metric's name, or that are passed to a method of `metrics`."""
    for node in ast.walk(ast.parse(source)):
        match node:
            case ast.Constant(str(text)) if re.fullmatch(NAME, text):
                yield text
            case ast.Call(ast.Attribute(attr="value" | "has" | "parts" | "histogram"), [ast.Constant(str(text)), *_]):
                if "metrics." in ast.unparse(node.func):
                    yield text


def read_by_tools():
    """Return the metric names in the source of the commands and the console, each with a file that contains it."""
    paths = [path for folder in ("ops", "cli", "console") for path in ROOT.glob(f"src/quorate/{folder}/**/*.py")]
    return {name: str(path.relative_to(ROOT)) for path in paths for name in _names_in(path.read_text())}
