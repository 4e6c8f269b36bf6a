"""Unit tests: they run in one process and need no upstream etcd."""
