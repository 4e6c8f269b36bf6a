"""Reads a bucket's credentials from the file in the URL option `credentials-file`. No error quotes the file."""

import os
import re
import stat
import threading
from collections.abc import Collection, Iterator
from contextlib import contextmanager
from typing import Final

from quorate.errors import reason_of
from quorate.ops.backup.codec import text_lines
from quorate.ops.backup.errors import StoreError

FILE_BYTES_MAX: Final = 64 << 10
# A file must have one of these sets. With less, obstore would use the machine's role.
_REQUIRED: Final[dict[str, list[list[str]]]] = {
    "s3": [["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"]],
    "gs": [["GOOGLE_APPLICATION_CREDENTIALS"]],
    "az": [
        ["AZURE_STORAGE_ACCOUNT_KEY"],
        ["AZURE_CLIENT_ID", "AZURE_CLIENT_SECRET", "AZURE_TENANT_ID"],
        ["AZURE_STORAGE_SAS_TOKEN"],
    ],
}
_OPTIONAL: Final[dict[str, list[str]]] = {
    "s3": [
        "AWS_SESSION_TOKEN",
        "AWS_SERVER_SIDE_ENCRYPTION",
        "AWS_SSE_KMS_KEY_ID",
        "AWS_SSE_BUCKET_KEY_ENABLED",
        "AWS_SSE_CUSTOMER_KEY_BASE64",
    ],
    "gs": [],  # obstore has no encryption settings for Google
    "az": ["AZURE_AUTHORITY_HOST", "AZURE_STORAGE_ENCRYPTION_KEY"],
}
# The variables that obstore would add to a file's credentials, or prefer to them.
_COMPETING: Final = re.compile(
    r"AWS_(SESSION_)?TOKEN|(GOOGLE_)?SERVICE_ACCOUNT\w*|GOOGLE_\w*TOKEN"
    r"|AZURE_\w*((?<!ENCRYPTION_)KEY|TOKEN|SECRET|CREDENTIAL|EMULATOR)\w*|(AWS|AZURE|GOOGLE)_SKIP_SIGNATURE"
)
_LINE: Final = re.compile(r"""(?:export\s+)?(\w+)\s*=\s*?(?:"([^"]*)"\s*|'([^']*)'\s*|([^\s"'].*?)??)(?:\s#.*)?""")
_ENVIRONMENT_LOCK: Final = threading.Lock()


def read_variables(path: str) -> dict[str, str]:
    """Return the variables that have a value in a file of NAME=value lines. Raises StoreError."""
    try:
        status = os.stat(path)
        if not stat.S_ISREG(status.st_mode) or status.st_size > FILE_BYTES_MAX:
            raise StoreError(f"the credentials file {path} must be a regular file of at most {FILE_BYTES_MAX} bytes")
        with open(path, "rb") as file:
            lines = text_lines(file.read())
    except OSError as error:
        raise StoreError(f"cannot read the credentials file {path}: {reason_of(error)}") from None
    variables: dict[str, str] = {}
    for number, line in enumerate(map(str.strip, lines), 1):
        if line and not line.startswith(("#", ";")):
            found = _LINE.fullmatch(line)
            if found is None:
                raise StoreError(f'the credentials file {path}, line {number}: expected NAME=value or NAME="value"')
            value = variables[found[1]] = (found[2] or found[3] or found[4] or "").strip()
            if not value.isprintable():
                raise StoreError(f"the credentials file {path}, line {number}: the value has an invisible character")
    return {name: value for name, value in variables.items() if value}


def credentials_config(scheme: str, path: str, variables: dict[str, str]) -> dict[str, str]:
    """Return obstore's settings for the variables of a file. Raises StoreError if its credentials are incomplete."""
    for names in _REQUIRED[scheme]:
        if all(name in variables for name in names):
            return {name.lower(): variables[name] for name in names + _OPTIONAL[scheme] if name in variables}
    expected = ", or ".join(" and ".join(names) for names in _REQUIRED[scheme])
    raise StoreError(f"the credentials file {path} must set {expected}")


def environment() -> dict[str, str]:
    """Return a copy of the environment, which `client_environment` may be changing in another thread."""
    with _ENVIRONMENT_LOCK:
        return dict(os.environ)


@contextmanager
def client_environment(has_file: bool, overridden: Collection[str] = ()) -> Iterator[None]:
    """Hide variables that obstore cannot ignore: those of some settings, and the credentials if a file has others."""
    with _ENVIRONMENT_LOCK:
        names = [name for name in os.environ if name.lower() in overridden or (has_file and _COMPETING.fullmatch(name))]
        hidden = {name: os.environ.pop(name) for name in names}
        try:
            yield
        finally:
            os.environ.update(hidden)
