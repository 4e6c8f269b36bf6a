"""Serving reads and building large responses."""
