"""Overwrite one key until the values add up to more than a number of bytes: `overwrite.py URL BYTES`."""

import sys

from quorate.client import BlockingClient

VALUE = bytes(500_000)

with BlockingClient(sys.argv[1], timeout_s=60) as client:
    for _ in range(int(sys.argv[2]) // len(VALUE) + 1):
        client.put("key", VALUE)
