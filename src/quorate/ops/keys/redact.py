"""Mask the secrets in a value, for the console and for every --diff.

Masked are the data of Kubernetes Secrets, fields and environment variables with names such as `password`, private keys,
passwords in URLs, and the whole value of a key with such a name. JSON embedded in a string is searched too, because
`kubectl apply` stores such a copy in each object. `secret_text` searches all other text.

The mask shows the secret's length and a short fingerprint, so that a change is visible. The fingerprint is keyed with a
random per-process key, so it cannot be used to guess the secret.
"""

import hashlib
import json
import re
import secrets
from contextlib import suppress
from typing import Any, Final

from quorate.ops.keys.kubernetes import JSON_SPACES, read_json
from quorate.ops.keys.secret_text import SECRET_WORD, names_secret, secret_spans

KUBERNETES_SECRETS: Final = "/registry/secrets/"
TEXTS_MAX: Final = 5  # maximum nesting of JSON in strings; each level doubles the backslashes
_KEY: Final = secrets.token_bytes(16)
# The apiVersion of built-in Kubernetes objects. In these, an object named like a secret only refers to one.
_REFERRING: Final = re.compile(r"(\w+/|[\w.]+\.k8s\.io/)?v\w+")


def redact(found: Any, key: str) -> Any:
    """Mask the secrets in `found`, the result of `read_value` for `key`."""
    is_object = isinstance(found, dict) and "apiVersion" in found and "kind" in found
    name = key.rpartition("/")[2]
    secret = names_secret(name) or (SECRET_WORD.search(name) is None and SECRET_WORD.search(key) is not None)
    secret = secret or key.startswith(KUBERNETES_SECRETS)
    return _whole(found) if secret and not is_object else _fields(found)


def _whole(found: Any) -> Any:
    if isinstance(found, dict):
        return {name: _whole(value) for name, value in found.items()}
    if isinstance(found, list):
        return [_whole(each) for each in found]
    return found if found in ("", b"", None) or isinstance(found, bool) else masked(found)


def _fields(found: Any, secret: bool = False, refers: bool = False, depth: int = 0) -> Any:
    """Mask the secrets in a field's value.

    `secret` means that the field is named like a secret. For `refers`, see _REFERRING. `depth` is the number of JSON
    strings that enclose the field.
    """
    if isinstance(found, dict):
        if "apiVersion" in found and "kind" in found:
            refers = _REFERRING.fullmatch(str(found["apiVersion"])) is not None
        if found.get("kind") == "Secret":
            return _secret(found, depth)
        if found.get("kind") == "SecretList" and isinstance(found.get("items"), list):
            return {**found, "items": [_secret(each, depth) for each in found["items"]]}
        within = secret and not refers
        holds_secret = isinstance(found.get("name"), str) and names_secret(found["name"])
        return {
            name: _whole(value)
            if name == "value" and holds_secret
            else _fields(value, names_secret(name, value, within), refers, depth)
            for name, value in found.items()
        }
    if isinstance(found, list):
        return [_fields(each, secret, refers, depth) for each in found]
    if secret:
        return _whole(found)
    if isinstance(found, bytes):
        return _in_text(found.decode(errors="surrogateescape"), depth).encode(errors="surrogateescape")
    return _in_text(found, depth) if isinstance(found, str) else found


def _in_text(text: str, depth: int) -> str:
    """Mask the recognizable secrets in a string."""
    if depth > TEXTS_MAX:
        return str(_whole(text))
    if text.lstrip(JSON_SPACES)[:1] in ("{", "[", '"'):
        with suppress(ValueError, RecursionError):
            found = read_json(text)
            shown = _fields(found, depth=depth + 1)
            if shown == found == read_json(text, with_repeated):  # `found` has only the last of any duplicate fields
                return text
            return json.dumps(shown, ensure_ascii=False, separators=(",", ":"))
    parts, at = [], 0
    for start, end in secret_spans(text):
        parts += [text[at:start], masked(text[start:end])]
        at = end
    return "".join([*parts, text[at:]])


def with_repeated(fields: list[tuple[str, Any]]) -> dict[str, Any]:
    """Build a JSON object in which a duplicate field has the list of all its values."""
    found: dict[str, list[Any]] = {}
    for name, value in fields:
        found.setdefault(name, []).append(value)
    return {name: values if len(values) > 1 else values[0] for name, values in found.items()}


def _secret(found: Any, depth: int) -> Any:
    """Mask the data of a Kubernetes Secret, keeping the names of its entries."""
    if not isinstance(found, dict):
        return found
    return {
        name: _whole(value)
        if name in ("data", "stringData")
        else _fields(value, names_secret(name, value), refers=True, depth=depth)
        for name, value in found.items()
    }


def masked(value: Any) -> str:
    """Return the mask for a secret."""
    data = value if isinstance(value, bytes) else str(value).encode(errors="surrogateescape")
    mark = hashlib.blake2b(data, key=_KEY, digest_size=4).hexdigest()
    return f"••••••••  {len(data)} bytes, fingerprint {mark}"
