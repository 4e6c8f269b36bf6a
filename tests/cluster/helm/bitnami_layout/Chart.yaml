apiVersion: v2
name: etcd
description: Upstream etcd with the names, labels, paths and user of a Bitnami release
version: 0.0.1
