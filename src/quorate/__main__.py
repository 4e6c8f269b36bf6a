"""`python -m quorate` runs the `quorate` command."""

import sys

if __name__ == "__main__":
    try:
        from quorate.cli.main.program import main
    except ModuleNotFoundError as error:
        if error.name != "quorate.cli":
            raise
        if sys.platform == "win32":
            raise SystemExit("Quorate's server and commands do not run on Windows; only its client does") from None
        raise SystemExit("the package quorate-client has no commands; install quorate-etcd instead") from None
    main()
