"""`python -m quorate.cli.certs`."""

from quorate.cli.certs.command import main

main()
