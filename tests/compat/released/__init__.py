"""Backward compatibility with the public API, data directories and snapshots of earlier Quorate releases."""
