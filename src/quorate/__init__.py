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
    names = ("quorate-", "quorate_client-", "quorate_etcd-")
    installed = [entry for entry in entries if entry.startswith(names) and entry.endswith(".dist-info")]
    # Installers write the .dist-info last, so this file is newer than a package that has only these.
    earlier = ("quorate-", *(f"quorate_client-0.{minor}." for minor in range(5)))
    if installed and all(entry.startswith(earlier) for entry in installed):
        message = f"the installation of Quorate in {site} has not finished; install the new version again"
        raise ImportError(message)
    if len(installed) > 1:
        from quorate._cleanup import refuse_mixed_files

        refuse_mixed_files(site)


_check_installation()
