"""Quorate: a drop-in replacement for etcd 3.7, with the same API, data directory, peer protocol and commands.

Use `quorate.client` to access a cluster, and `quorate.testing` to run one in tests. In the source repository,
docs/develop/architecture.md describes the other packages.
"""


def _check_installation() -> None:
    """Refuse to load beside the files of another version. Normally this costs one directory listing."""
    import os

    site = os.path.dirname(__path__[0])
    try:
        entries = os.listdir(site)
    except OSError:  # for example, a zip file
        return
    if sum(entry.startswith("quorate") and entry.endswith(".dist-info") for entry in entries) > 1:
        from quorate._cleanup import refuse_mixed_files

        refuse_mixed_files(site)


_check_installation()
