"""`python -m quorate.cli.certs`."""

from quorate.cli.certs import main

raise SystemExit(main())
