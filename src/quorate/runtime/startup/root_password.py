"""Reads the file of --initial-root-password-file."""

from typing import Final

from quorate.auth.password import MAX_BYTES
from quorate.base.start_error import StartError
from quorate.errors import path_error
from quorate.member.root_user import FLAG

_READ_BYTES: Final = 4096


def read_password(path: str) -> bytes:
    """Return the password in a file, without a byte order mark or final line breaks. Raises StartError."""
    try:
        with open(path, encoding="utf-8-sig", newline="") as file:
            password = file.read(_READ_BYTES).rstrip("\r\n").encode()
    except OSError as error:
        problem = path_error("open", path, error)
    except UnicodeError:
        problem = f"{path} is not UTF-8 text"
    else:
        if 0 < len(password) <= MAX_BYTES:
            return password
        problem = f"the password in {path} is longer than {MAX_BYTES} bytes" if password else f"{path} is empty"
    failure = StartError(f"{FLAG}: {problem}")
    failure.headline = "failed to read the root password"
    raise failure
