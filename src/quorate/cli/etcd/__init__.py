"""The `etcd` command. It starts in `command`."""


def main() -> None:
    """Run the command. The import is late so that other commands can use this package's modules without loading it."""
    from quorate.cli.etcd import command

    command.main()
