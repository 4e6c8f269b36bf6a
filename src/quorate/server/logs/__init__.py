"""Log lines for slow and failed requests."""
