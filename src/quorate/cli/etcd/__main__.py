"""`python -m quorate.cli.etcd`."""

from quorate.cli.etcd import main

main()
