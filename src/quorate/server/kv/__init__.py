"""Execution of ranges, writes and transactions, with permission and quota checks."""
