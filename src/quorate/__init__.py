"""Quorate: a drop-in replacement for etcd 3.7, with the same API, data directory, peer protocol and commands.

Use `quorate.client` to access a cluster, and `quorate.testing` to run one in tests. In the source repository,
docs/develop/architecture.md describes the other packages.
"""
