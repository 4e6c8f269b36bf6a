"""Builds the server log from --logger, --log-* and --enable-log-rotation."""

import json
from typing import Final

from quorate.base.gotext import quote
from quorate.cli.etcd.values import SettingError, Values
from quorate.cli.framework.program import ExitError
from quorate.errors import path_error, reason_of
from quorate.runtime.log.outputs import JOURNAL, JOURNAL_SOCKET, RotatingOutput, Rotation, open_outputs
from quorate.runtime.log.zap import LEVELS, ZapLog

_CALLER: Final = "embed/config_logging.go"
_JSON_VALUE: Final = "looking for beginning of value"
_JSON_PLACES: Final = {
    "Expecting property name": "looking for beginning of object key string",
    "Expecting ':'": "after object key",
    "Expecting ','": "after object key:value pair",
    "Extra data": "after top-level value",
}


def build_log(values: Values) -> ZapLog:
    """Return the configured log. Raises SettingError, or ExitError for an unknown level, on which etcd panics."""
    logger = values.text("logger")
    if logger == "capnslog":
        raise SettingError("--logger=capnslog is removed in v3.5")
    if logger != "zap":
        raise SettingError(f"unknown logger option {quote(logger)}")
    outputs = [name for name in values.strings("log-outputs") if name] or ["default"]
    if len(outputs) > 1 and "default" in outputs:
        raise SettingError('multi logoutput for "default" is not supported yet')
    rotation = _rotation(values, outputs) if values.on("enable-log-rotation") else None
    if JOURNAL in outputs and len(outputs) > 1:
        listed = " ".join(quote(name) for name in sorted(outputs))
        others = f"running with systemd/journal but other '--log-outputs' values ([{listed}])"
        raise SettingError(f"{others} are configured with 'default'; override 'default' value with something else")
    typed = values.text("log-level")
    level = {"": "info", "warning": "warn"}.get(typed.lower(), typed.lower())  # as in zap
    if level not in LEVELS:
        raise ExitError(2, f"panic: unrecognized level: {quote(typed)}")
    form = values.text("log-format") or "json"
    if form not in ("json", "console"):
        raise SettingError(f"unknown log format: {form}, supported values json, console")
    try:
        opened = open_outputs(outputs, rotation)
    except OSError as error:
        if JOURNAL in outputs:
            where = f"dial unixgram {JOURNAL_SOCKET}: connect: {reason_of(error)}"
            raise SettingError(f"can't find journal ({where})") from None
        raise SettingError(f'open sink "{error.filename}": {path_error("open", "", error)}') from None
    for output in opened:
        if isinstance(output, RotatingOutput) and output.open_error is not None:
            text = "failed to open the log file; its lines are dropped until it can be opened"
            ZapLog((), "warn", form == "console").warn(
                _CALLER, text, error=path_error("open", output.path, output.open_error)
            )
    return ZapLog(opened, level, form == "console")


def _rotation(values: Values, outputs: list[str]) -> Rotation:
    files = [name for name in outputs if name not in ("default", "stderr", "stdout")]
    if len(files) > 1 or (len(outputs) == 1 and not files):
        raise SettingError("--log-outputs requires a single file path when --log-rotate-config-json is defined")
    try:
        wanted = json.loads(values.text("log-rotation-config-json"), object_pairs_hook=_fields)
    except json.JSONDecodeError as error:
        raise SettingError(f"improperly formatted log rotation config: {_json_error(error)}") from None
    if not isinstance(wanted, dict):
        raise SettingError(
            "invalid log rotation config: json: cannot unmarshal into Go value of type lumberjack.Logger"
        )
    for key in ("maxsize", "maxage", "maxbackups"):
        number = wanted.get(key, 0)
        if isinstance(number, bool) or not isinstance(number, int):
            raise SettingError(
                f"invalid log rotation config: json: cannot unmarshal into Go struct field .{key} of type int"
            )
    return Rotation(
        wanted.get("maxsize", 0),
        wanted.get("maxage", 0),
        wanted.get("maxbackups", 0),
        wanted.get("localtime") is True,
        wanted.get("compress") is True,
    )


def _fields(pairs: list[tuple[str, object]]) -> dict[str, object]:
    """As in Go, the case of a name does not matter, and null leaves a field unchanged."""
    return {name.lower(): value for name, value in pairs if value is not None}


def _json_error(error: json.JSONDecodeError) -> str:
    """Return the error text of Go's JSON decoder for the same position."""
    if error.pos >= len(error.doc.rstrip()):
        return "unexpected end of JSON input"
    after = next((go for python, go in _JSON_PLACES.items() if error.msg.startswith(python)), _JSON_VALUE)
    return f"invalid character '{error.doc[error.pos]}' {after}"
