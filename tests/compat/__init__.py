"""Compatibility tests: comparisons with upstream etcd, its clients and earlier Quorate releases."""
