"""Cluster membership and versions.

Reading order: `member` (a member's ID, URLs and JSON), `version` (deciding the cluster version), `v2store` (the
membership in a .snap file), `cluster` (applying membership changes).
"""
