apiVersion: v2
# Parent charts pass their values under this name, and derive the names of the services from it.
name: etcd
description: Quorate, a replacement for etcd that manages its own membership and backups
version: 0.7.0
appVersion: 3.7.4-quorate.0.7.0  # the image's tag
kubeVersion: ">=1.27.0-0"
