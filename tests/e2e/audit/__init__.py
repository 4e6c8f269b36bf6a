"""Tests of the audit log and `quorate blame` that run members as processes."""
