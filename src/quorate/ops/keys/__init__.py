"""Inspection of the keyspace: history, space usage, revision times and Kubernetes objects."""
