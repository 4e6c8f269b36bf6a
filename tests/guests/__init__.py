"""Tests in emulated machines, which need neither KVM nor a network device: `make guests`.

`system.sh` downloads a guest's system, `disk` adds Quorate and the files in `amd64/` or `arm64/`, and `__main__` boots
the guest. The guest runs its own checks, prints the result on its console, and powers off.
"""
