"""The subcommands of `etcd`. `commands` declares their flags, and `gateway` and `grpc_proxy` run them."""
