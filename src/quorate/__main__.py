"""`python -m quorate` runs the `quorate` command."""

if __name__ == "__main__":
    try:
        from quorate.cli import run_quorate
    except ModuleNotFoundError as error:
        if error.name != "quorate.cli":
            raise
        raise SystemExit("the package quorate-client has no commands; install the package quorate instead") from None
    run_quorate()
