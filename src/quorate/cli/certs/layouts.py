"""The file names in a member's folder, and the CAs that sign for it.

    separate  ca.pem, server.pem server-key.pem, client.pem client-key.pem, peer-ca.pem, peer.pem peer-key.pem
    cfssl     the same with a single CA, as in etcd's guide for cfssl
    kubeadm   ca.crt, server.crt server.key, peer.crt peer.key, healthcheck-client.crt healthcheck-client.key

Anyone with a certificate that the peer port trusts has full access, even if authentication is enabled. If one CA signs
for both members and clients, use --peer-cert-allowed-cn or --peer-cert-allowed-hostname to keep clients out.
"""

from dataclasses import dataclass
from pathlib import Path
from typing import Final

from quorate.cli.certs import CertsError
from quorate.cli.certs.inventory import CertFile, Inventory, usual_key_path


@dataclass(frozen=True)
class Layout:
    """A purpose, such as "server" or "peer-ca", and `suffix` make the name of a certificate's file."""

    name: str
    suffix: str
    client: str
    client_organization: str
    peer_authority: str

    def path(self, folder: Path, purpose: str) -> Path:
        return folder / (purpose + self.suffix)


LAYOUTS: Final = {
    "separate": Layout("separate", ".pem", "client", "", "peer-ca"),
    "cfssl": Layout("cfssl", ".pem", "client", "", "ca"),
    "kubeadm": Layout("kubeadm", ".crt", "healthcheck-client", "system:masters", "ca"),
}


def layout_of(found: Inventory) -> Layout:
    """Return the layout of the members' folders, or else the one that fits the CAs. Raises CertsError."""
    members = {each.path.parent for each in found.leaves if each.kind == "peer"} - {*found.ca_folders}
    copies = [each for each in found.bundles if each.path.parent in members and each.path.stem in ("ca", "peer-ca")]
    files = copies or [each for each in found.cas if each.key_path] or found.cas
    has_pem = {each.path.suffix == ".pem" for each in files}
    if len(has_pem) > 1:
        raise CertsError(f"{found.home} holds CAs of several layouts: choose one with --layout")
    if not files or any(map(_is_for_peers, files)):
        return LAYOUTS["separate"]
    return LAYOUTS["cfssl" if True in has_pem else "kubeadm"]


def existing_ca(found: Inventory, layout: Layout, purpose: str) -> CertFile | None:
    """Return the CA for the purpose "ca" or "peer-ca", or None if it may be created. Raises CertsError."""
    for folder in found.ca_folders:
        path = layout.path(folder, purpose)
        if problem := found.problems.get(path) or found.problems.get(folder):
            raise CertsError(problem)
        if usual_key_path(path).exists() and not path.exists():
            raise CertsError(f"cannot load the CA in {folder}: {path.name} is missing; restore it")
    fitting = [each for each in found.cas if _is_for_peers(each) == (purpose == "peer-ca")]
    fitting = [each for each in fitting if each.key_path] or fitting[:1]
    fitting = [each for each in fitting if each.path.name == purpose + layout.suffix] or fitting
    if len(fitting) > 1:
        names = ", ".join(str(each.path) for each in fitting)
        raise CertsError(f"{found.home} holds several CAs ({names}): copy one, with its key, to another --dir")
    if fitting:
        return fitting[0]
    if signed := [each for each in found.files if purpose == "ca" or each.kind == "peer"]:
        raise CertsError(
            f"{found.home} holds certificates, such as {signed[0].path}, that would not work with a new CA. Put "
            f"their CA and its key at {layout.path(found.ca_folders[0], purpose)}, or use another --dir"
        )
    return None


def holds(folder: Path, *purposes: str) -> bool:
    """Return whether a folder has a certificate or a key for one of these purposes, in any layout."""
    paths = {layout.path(folder, purpose) for layout in LAYOUTS.values() for purpose in purposes}
    return any(path.exists() or usual_key_path(path).exists() for path in paths)


def _is_for_peers(ca: CertFile) -> bool:
    return "peer" in ca.path.stem
