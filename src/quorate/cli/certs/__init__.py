"""The `quorate certs` command, also installed as `quorate-certs`. Its only module is `command`."""

from quorate.cli import explain_crashes
lazy from quorate.cli.certs import command


def main() -> int:
    """Run the command. The import is lazy so that other commands can use this package's modules without loading it."""
    explain_crashes()
    return command.main()
