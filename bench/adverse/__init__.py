"""Quorate and upstream etcd on slow disks, in small containers and on slow networks (`make bench-adverse`)."""
