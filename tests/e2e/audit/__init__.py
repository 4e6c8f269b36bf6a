"""The audit log and `quorate blame`, with real members."""
