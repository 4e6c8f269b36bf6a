"""Cluster-wide services: membership changes, versions and leases."""
