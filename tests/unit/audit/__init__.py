"""The audit log: its records, files and search."""
