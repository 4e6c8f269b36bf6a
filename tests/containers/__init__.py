# `make cluster` looks for these before it has installed any package, so this module imports nothing.
PROGRAMS = ("podman", "podman-compose", "runc", "debootstrap", "catatonit", "iptables", "ip", "micromamba")
