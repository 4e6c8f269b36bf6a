"""`etcdctl top`: `command` begins, `live` follows the cluster and keys, `frame` makes the lines that `screen` shows."""
