"""`quorate server`. It runs `quorate.cli.etcd`, so it has only a `declaration`, for shell completion."""
