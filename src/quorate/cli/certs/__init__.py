"""The `quorate certs` command, also installed as `quorate-certs`. Its only module is `command`."""
