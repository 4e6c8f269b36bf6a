"""The `quorate certs` command, also installed as `quorate-certs`. Its only module is `command`."""

from quorate.cli import explain_crashes


def main() -> int:
    """Run the command. The import is late so that other commands can use this package's modules without loading it."""
    explain_crashes()
    from quorate.cli.certs import command

    return command.main()
