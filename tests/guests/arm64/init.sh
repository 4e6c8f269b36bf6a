#!/bin/busybox sh
# The first process of the ARM64 guest: runs the smoke test on a kernel with 16 KiB pages.
set -ex
trap 'poweroff -f' EXIT
export PATH=/opt/quorate/bin
/bin/busybox mount -t proc proc /proc
mount -t sysfs sys /sys
ip link set lo up
hostname -F /etc/hostname

test "$(uname -m) $(python -c 'import mmap; print(mmap.PAGESIZE)')" = "aarch64 16384"
python /root/smoke.py interpreted
echo "All checks in the guest passed."
