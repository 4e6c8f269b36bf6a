"""The command-line programs, one package each.

Reading order: `framework` (how commands are declared, parsed and run), `etcd` (the server and its proxies), `etcdctl`
(the client), `etcdutl` (offline tools), `quorate` (the entry point for everything that Quorate adds), `certs` and
`benchmark`. The module `srv` finds endpoints through DNS SRV records, for etcdctl and the proxies.

The entry points import their programs late, so that `explain_crashes` also covers those imports.
"""

import sys


def explain_crashes() -> None:
    """After the traceback of an uncaught exception, name the Python variables that may have caused it."""

    def uncaught(kind: type[BaseException], error: BaseException, _trace: object) -> None:
        sys.__excepthook__(kind, error, error.__traceback__)
        from quorate.base.python_variables import crash_advice

        if isinstance(error, Exception) and (advice := crash_advice()):
            print(advice, file=sys.stderr)

    sys.excepthook = uncaught


def run_quorate() -> None:
    explain_crashes()
    from quorate.cli.quorate.main import main

    main()


def run_etcdctl() -> None:
    explain_crashes()
    from quorate.cli.etcdctl.main import main

    main()


def run_etcdutl() -> None:
    explain_crashes()
    from quorate.cli.etcdutl.main import main

    main()


def run_benchmark() -> None:
    explain_crashes()
    from quorate.cli.benchmark.main import main

    main()
