"""`python -m quorate.cli.etcd`."""

from quorate.cli.etcd.command import main

main()
