"""The commands that Quorate adds to etcd's."""
