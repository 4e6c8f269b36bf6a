"""Kubernetes' workload on Quorate and on upstream etcd, driven by etcd's Go client (`make bench-kubernetes`)."""
