"""Cluster-wide services. Reading order: `leasing` (leases), `members` (membership changes), `versions`."""
