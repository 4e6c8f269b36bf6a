"""Generate the table for decoding stored Kubernetes objects from the Go modules that define them.

    python tools/gen_kubernetes.py [VERSION]       needs Go; VERSION is that of k8s.io/api, the newest by default

Objects are stored as protobuf and shown as JSON. The tags of the Go structs describe both encodings:

    NodeName string `json:"nodeName,omitempty" protobuf:"bytes,10,opt,name=nodeName"`

The table's format is documented in src/quorate/ops/keys/kubernetes.py.
"""

import gzip
import json
import re
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path

TABLE = Path(__file__).resolve().parent.parent / "src/quorate/ops/keys/kubernetes.json.gz"
MODULES = ("k8s.io/apimachinery", "k8s.io/api", "k8s.io/apiextensions-apiserver", "k8s.io/kube-aggregator")

# Types with a custom JSON encoding, and their type letters in kubernetes.py.
META = "k8s.io/apimachinery/pkg/apis/meta/v1"
EXTENSIONS = "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
SPECIAL = {
    f"{META}.Time": "t",
    f"{META}.MicroTime": "u",
    f"{META}.FieldsV1": "r",
    "k8s.io/apimachinery/pkg/runtime.RawExtension": "r",
    "k8s.io/apimachinery/pkg/api/resource.Quantity": "q",
    "k8s.io/apimachinery/pkg/util/intstr.IntOrString": "o",
    **{f"{EXTENSIONS}{beta}.JSON": "r" for beta in ("", "beta1")},
    **{f"{EXTENSIONS}{beta}.JSONSchemaPropsOrBool": "B" for beta in ("", "beta1")},
    **{f"{EXTENSIONS}{beta}.JSONSchemaPropsOrArray": "A" for beta in ("", "beta1")},
    **{f"{EXTENSIONS}{beta}.JSONSchemaPropsOrStringArray": "S" for beta in ("", "beta1")},
}
SCALARS = {"string": "s", "bool": "b", "float64": "f", "[]byte": "y"}
SCALARS |= dict.fromkeys(("int", "int8", "int16", "int32", "int64", "uint8", "uint16", "uint32", "uint64", "byte"), "i")

IMPORT = re.compile(r'^(?:import )?\s*(\w+)?\s*"(k8s\.io/[^"]+)"$', re.M)
STRUCT = re.compile(r"^type (\w+) struct ?\{(?:\}|\n(.*?)^\})", re.M | re.S)
NAMED = re.compile(r"^type (\w+) (?:= )?((?:\[\]|map\[[\w.]+\])?[\w.]+)$", re.M)
FIELD = re.compile(r"^\t(?:(\w+)\s+)?(\S+)\s+`([^`]*)`", re.M)
# A named list type is wrapped in a protobuf message if nil and empty must be distinguished.
NULLABLE = re.compile(r"^// \+protobuf\.nullable=true\n(?://.*\n|\n)*type (\w+) \[\]", re.M)
TAG = re.compile(r'(\w+):"([^"]*)"')
GROUP = re.compile(r'GroupName\s*=\s*"([^"]*)"')


@dataclass
class Package:
    """The type declarations of one Go package. Type names are qualified with their package's path."""

    path: str
    structs: dict[str, list[tuple[str, str, dict[str, str]]]] = field(default_factory=dict)  # name, type, tags
    named: dict[str, str] = field(default_factory=dict)
    nullable: set[str] = field(default_factory=set)  # list types that distinguish nil from empty
    group: str | None = None


def modules(version: str) -> dict[str, Path]:
    """Fetch the modules into Go's own cache; return their folders by path."""
    found = {}
    with tempfile.TemporaryDirectory() as scratch:
        subprocess.run(["go", "mod", "init", "x"], cwd=scratch, check=True, capture_output=True)
        for name in MODULES:
            args = ["go", "mod", "download", "-json", f"{name}@{version}"]
            done = subprocess.run(args, cwd=scratch, check=True, capture_output=True)
            found[name] = Path(json.loads(done.stdout)["Dir"])
    return found


def read_package(folder: Path, path: str) -> Package:
    """Read the Go files of a folder."""
    package = Package(path)
    for file in sorted(folder.glob("*.go")):
        if file.name.startswith(("zz_generated", "generated")) or file.name.endswith("_test.go"):
            continue
        text = file.read_text()
        package.nullable.update(NULLABLE.findall(text))
        text = re.sub(r"^\s*//.*\n", "", text, flags=re.M)
        imports = {alias or where.rpartition("/")[2]: where for alias, where in IMPORT.findall(text)}

        def full(name: str, imports: dict[str, str] = imports) -> str:
            """Qualify the names in a Go type with their package paths."""
            return re.sub(
                r"\b(?:(\w+)\.)?([A-Z]\w*)\b",
                lambda match: f"{imports.get(match[1], match[1]) if match[1] else path}.{match[2]}",
                name,
            )

        for name, body in STRUCT.findall(text):
            package.structs[name] = [
                (own, full(kind), dict(TAG.findall(tags))) for own, kind, tags in FIELD.findall(body)
            ]
        for name, kind in NAMED.findall(STRUCT.sub("", text)):
            if name[0].isupper():
                package.named.setdefault(name, full(kind))
        group = GROUP.search(text)
        if group:
            package.group = group[1]
    return package


class Table:
    """The protobuf messages that the Kubernetes kinds use, each listed once."""

    def __init__(self, packages: dict[str, Package]) -> None:
        self.packages = packages
        self.messages: list[list[list[object]]] = []
        self.indexes: dict[str, int] = {}

    def kinds(self) -> Iterator[tuple[str, int]]:
        """Yield each stored kind, as `group/version/Kind`, and the index of its message."""
        for path, package in self.packages.items():
            version = path.rpartition("/")[2]
            if package.group is None or not re.fullmatch(r"v\d\w*", version) or "/test" in path:
                continue
            for name, fields in package.structs.items():
                types = [kind for _, kind, _ in fields]
                if f"{META}.TypeMeta" in types and any("protobuf" in tags for _, _, tags in fields):
                    yield f"{package.group}/{version}/{name}", self.message(f"{path}.{name}")

    def message(self, name: str) -> int:
        """Return the index of a struct's message."""
        if name not in self.indexes:
            self.indexes[name] = len(self.messages)
            fields: list[list[object]] = []
            self.messages.append(fields)
            path, _, own = name.rpartition(".")
            for _, kind, tags in self.packages[path].structs[own]:
                if "protobuf" in tags:
                    fields.append(self.field(kind, tags))
        return self.indexes[name]

    def field(self, kind: str, tags: dict[str, str]) -> list[object]:
        """Describe one field."""
        number = int(tags["protobuf"].split(",")[1])
        name, *options = tags.get("json", "").split(",")
        marks = "?" if "omitempty" in options else ""
        marks += "0" if "omitzero" in options else ""
        pointer = kind.startswith("*")
        kind = kind.removeprefix("*")
        marks += "*" if pointer else ""
        path, _, own = kind.rpartition(".")
        package = self.packages.get(path)
        if package is not None and own not in package.nullable:
            underlying = package.named.get(own, "")
            if underlying.startswith(("map[", "[]")) and underlying != "[]byte":
                kind = underlying
        if kind.startswith("map["):
            marks += "{"
            kind = kind.partition("]")[2]
        elif kind.startswith("[]") and kind != "[]byte":
            marks += "["
            kind = kind[2:].removeprefix("*")
        letter, index = self.type_of(kind)
        return [number, name, letter + marks, *([] if index is None else [index])]

    def type_of(self, kind: str) -> tuple[str, int | None]:
        """Return a type's letter, and the index of its message if it is one."""
        if kind in SPECIAL:
            return SPECIAL[kind], self.message(kind) if SPECIAL[kind].isupper() else None
        if kind in SCALARS:
            return SCALARS[kind], None
        path, _, own = kind.rpartition(".")
        package = self.packages[path]
        if own in package.structs:
            return "m", self.message(kind)
        if own in package.nullable:
            assert package.named[own] == "[]string", kind
            return "l", None
        return self.type_of(package.named[own])


def merged(messages: list[list[list[object]]]) -> tuple[list[int], list[list[list[object]]]]:
    """Deduplicate messages, which most versions of a kind share. Return the new indexes and the unique messages."""
    indexes = [0] * len(messages)
    while True:
        known: dict[str, int] = {}
        shapes = [[[*field[:3], *[indexes[inner] for inner in field[3:]]] for field in fields] for fields in messages]
        found = [known.setdefault(json.dumps(shape), len(known)) for shape in shapes]
        if found == indexes:
            return indexes, [json.loads(shape) for shape in known]
        indexes = found


def main() -> int:
    version = sys.argv[1] if len(sys.argv) > 1 else "latest"
    packages = {}
    for name, folder in modules(version).items():
        for file in sorted({path.parent for path in folder.rglob("*.go")}):
            path = "/".join([name, *file.relative_to(folder).parts])
            packages[path] = read_package(file, path)
    table = Table(packages)
    kinds = dict(sorted(table.kinds()))
    indexes, messages = merged(table.messages)
    kinds = {kind: indexes[index] for kind, index in kinds.items()}
    text = json.dumps({"kinds": kinds, "messages": messages}, separators=(",", ":"))
    TABLE.parent.mkdir(exist_ok=True)
    TABLE.write_bytes(gzip.compress(text.encode(), 9, mtime=0))
    print(f"{len(kinds)} kinds, {len(messages)} messages, {TABLE.stat().st_size} bytes")
    return 0


if __name__ == "__main__":
    raise SystemExit(main())
