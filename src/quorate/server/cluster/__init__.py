"""Cluster-wide services. Reading order: `leasing`, `members` (membership changes), `readiness`, `versions`."""
