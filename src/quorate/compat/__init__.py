"""Drop-in replacements for other Python etcd clients, built on `quorate.client`. There is one: `etcd3`."""
