"""Quorate's version, and the etcd version that it is compatible with and reports to clients and peers."""

from typing import Final

VERSION: Final = "0.7.0"
ETCD_VERSION: Final = "3.7.4"
IMAGE_TAG: Final = f"{ETCD_VERSION}-quorate.{VERSION}"  # kubeadm reads the tag as a version of etcd
