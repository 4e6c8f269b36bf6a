"""Explain why the cluster has denied a request. Its own error names neither the permission nor the role."""

from typing import Any

from quorate.client import EtcdError, PermissionDeniedError
from quorate.errors import PERMISSION_DENIED, USER_EMPTY

_READ = "a role with read permission on these keys"
_NEEDS = {
    **dict.fromkeys(("users", "backups", "findings"), "a user with the root role"),
    **dict.fromkeys(("changes", "download"), "a role with read permission on the whole prefix"),
    **dict.fromkeys(("save", "delete", "restore", "bring-back"), "a role with read and write permission on these keys"),
}


def explain(error: EtcdError, name: str) -> dict[str, Any]:
    """Return the JSON fields for an error of the route `name`. `login` means that the user must sign in again."""
    if not isinstance(error, PermissionDeniedError):
        return {"error": error.text, "denied": False}
    if error.code != PERMISSION_DENIED:
        reason = error.text.removeprefix("etcdserver: ")
        text = "sign in to the cluster to see this" if error.text == USER_EMPTY.text else reason
        return {"error": text, "denied": True, "login": True}
    return {"error": f"permission denied: this needs {_NEEDS.get(name, _READ)}", "denied": True}
