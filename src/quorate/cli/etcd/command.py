"""The `etcd` command: settings from flags, environment or a file, then one member until a signal ends it.

Exit status: 0 after --help and --version, and when the member was removed from its cluster; 1 when a setting is refused
or the member cannot start or run on; 2 for words that are no flags; 143 and 130 after SIGTERM and SIGINT, as the signal
is raised again once the member has stopped (0 when we are process 1, which no signal ends).

Imports are late: --version alone needs next to nothing, a refused setting little more than the table of flags.
Source: etcd's server/etcdmain/{main,etcd,config}.go.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Sequence
from typing import TYPE_CHECKING, Final, NoReturn

from quorate.cli.framework.flags import SHADOWED, GoFlagSet, HelpRequestedError, UsageError, redact, take_environment
from quorate.cli.framework.process import prepare
from quorate.runtime.signals import exit_on_signals
from quorate.version import ETCD_VERSION, VERSION

if TYPE_CHECKING:
    from quorate.cli.etcd.values import Values
    from quorate.runtime.log.zap import ZapLog

_MAIN: Final = "etcdmain/etcd.go"
_CONFIG: Final = "etcdmain/config.go"
_FLAG: Final = "flags/flag.go"

LOADED: Final = (
    "loaded server configuration, other configuration command line flags and environment variables will be ignored if "
    "provided"
)


def main() -> NoReturn:
    prepare()
    exit_on_signals()
    status = run(sys.argv)
    for stream in (sys.stdout, sys.stderr):
        try:
            stream.flush()
        except OSError:
            status = status or 1
    # The interpreter's own shutdown has nothing left to do here, and takes longer the larger the key space was.
    os._exit(status)


def run(argv: Sequence[str]) -> int:
    """Do what the arguments (after the command's name) ask for and return the exit status."""
    _use_utf8()
    if len(argv) > 1 and argv[1] in ("gateway", "grpc-proxy"):
        from quorate.cli.etcd.proxies.commands import PROXIES

        return PROXIES.run(argv[1:])
    if argv[1:] == ["--version"]:
        print_version()
        return 0
    from quorate.cli.etcd.flags import definitions

    flags = GoFlagSet(definitions())
    try:
        flags.parse(argv[1:])
    except HelpRequestedError:
        from quorate.cli.etcd.help import FLAGS, USAGE

        print(USAGE, file=sys.stderr)
        print(FLAGS)
        return 0
    except UsageError as error:
        from quorate.cli.etcd.help import USAGE

        print(f"{error}\n{USAGE}", file=sys.stderr)
        return 2
    if not flags.args and flags.values.get("version"):
        print_version()
        return 0
    return _serve(argv, flags)


def _use_utf8() -> None:
    # Started without a locale (as test frames and init systems do), text streams would be ASCII.
    for stream in (sys.stdout, sys.stderr):
        if hasattr(stream, "reconfigure"):
            stream.reconfigure(encoding="utf-8", errors="backslashreplace")


def print_version() -> None:
    """Print etcd's version that we are compatible with, then our own."""
    python = ".".join(str(part) for part in sys.version_info[:3])
    print(f"etcd Version: {ETCD_VERSION}")
    print(f"Quorate Version: {VERSION}")
    print(f"Python Version: {python}")
    print(f"OS/Arch: {sys.platform}/{os.uname().machine}")


def _serve(argv: Sequence[str], flags: GoFlagSet) -> int:
    from quorate.base.gotext import FlagValueError
    from quorate.cli.etcd.logger import build_log
    from quorate.cli.etcd.settings import NO_ADVERTISED, resolve
    from quorate.cli.etcd.values import SettingError, check_spellings, effective_gates, warn_deprecated
    from quorate.cli.framework.program import ExitError
    from quorate.runtime.log.zap import ZapLog, install

    early = ZapLog()
    early.stop_blocking()
    install(early)
    log = early
    settings = None
    problem = ""
    try:
        if flags.args:
            from quorate.base.gotext import quote

            raise SettingError(f"{quote(flags.args[0])} is not a valid flag")
        values = _values(flags, early)
        gates = effective_gates(values)
        check_spellings(values)
        log = build_log(values)
        early.flush()
        log.stop_blocking()
        install(log)
        try:
            settings = resolve(values, gates, log)
        finally:
            warn_deprecated(values, log)
    except (SettingError, FlagValueError) as error:
        problem = str(error)
    except ExitError as stop:
        log.flush()
        sys.stderr.write(f"{stop.text}\n" if stop.text else "")
        return stop.status
    log.info(_MAIN, "Running: ", args=_without_secrets(argv))
    if settings is None:
        log.warn(_MAIN, "failed to verify flags", error=problem)
        if problem == NO_ADVERTISED:
            log.warn(_MAIN, "advertise client URLs are not set", error=problem)
        log.flush()
        return 1
    from quorate.runtime.process import serve

    status = serve(settings, log)
    log.flush()
    return status


def _values(flags: GoFlagSet, log: ZapLog) -> Values:
    """Return the settings of the file, or else of flags and environment."""
    from quorate.cli.etcd.configfile import read_config_file
    from quorate.cli.etcd.values import SettingError, Values
    from quorate.cli.framework.program import ERROR, ExitError

    path = flags.values.get("config-file") or os.environ.get("ETCD_CONFIG_FILE", "")
    if path:
        assert isinstance(path, str), path
        given, keys = read_config_file(path)
        values = Values(given, keys | set(given), from_file=True)
        log.info(_CONFIG, LOADED, path=path)
        return values
    version = os.environ.pop("ETCD_VERSION", "")
    if version:
        log.warn(_CONFIG, "cannot set special environment variable", key="ETCD_VERSION", value=version)
    problem = ""
    for kind, variable, text in take_environment(flags, sorted(flags.flags), "ETCD_"):
        if kind == "used":
            log.info(_FLAG, "recognized and used environment variable", variable_name=variable, variable_value=text)
        elif kind == "invalid":
            problem = text  # etcd goes on, and fails afterwards
        elif kind == "unknown":
            log.warn(_FLAG, "unrecognized environment variable", environment_variable=f"{variable}={text}")
        else:
            log.fatal(_FLAG, SHADOWED, environment_variable=variable)
            raise ExitError(ERROR)
    if problem:
        raise SettingError(problem)
    return Values(flags.values, set(flags.values), from_file=False)


def _without_secrets(argv: Sequence[str]) -> list[str]:
    """Return a command line for the log. A flag's value is in the same word or in the next one."""
    shown = []
    for previous, word in zip(["", *argv], argv, strict=False):
        flag, equals, value = word.partition("=")
        if previous.startswith("-") and "=" not in previous and not word.startswith("--"):
            word = redact(previous.lstrip("-"), word)
        elif flag.startswith("-") and equals:
            word = f"{flag}={redact(flag.lstrip('-'), value)}"
        shown.append(word)
    return shown
