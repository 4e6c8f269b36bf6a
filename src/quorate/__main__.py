"""`python -m quorate` runs the `quorate` command."""

from quorate.cli.quorate.main import main

if __name__ == "__main__":
    main()
