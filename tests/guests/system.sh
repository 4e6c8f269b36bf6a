#!/usr/bin/env bash
# Download a guest's Debian system and Python into the current folder, as root/, kernel and initrd: `system.sh amd64|arm64`.
set -euo pipefail

case $1 in
amd64)
    suite=bookworm variant=essential kernel=linux-image-cloud-amd64 platform=linux-64
    packages=systemd-sysv,udev,dbus,passwd ;;
arm64)  # only unpacked, so that the host runs no ARM64 program
    suite=trixie variant=extract kernel=linux-image-arm64-16k platform=linux-aarch64
    packages=base-files ;;
esac

# Use the host's mirror and proxy. The kernel is not installed, because that would build a large initrd.
mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Label: Debian' | sed -n 1p)
apt-config dump Acquire >apt.conf
mmdebstrap --arch="$1" --variant=$variant --include="$packages,libstdc++6,busybox-static" \
    --aptopt=apt.conf --dpkgopt=force-unsafe-io \
    --extract-hook="export APT_CONFIG=\$MMDEBSTRAP_APT_CONFIG
        apt-get download -qq \$(apt-cache depends $kernel | sed -n 's/.*Depends: //p')" \
    $suite root ${mirror:+"$mirror"}
micromamba create -q -y --no-pyc --platform $platform -p "$PWD/root/opt/python" --relocate-prefix /opt/python \
    -c conda-forge python=3.15

mkdir -p package early/{dev,new}
dpkg --fsys-tarfile linux-image-*.deb |
    tar -x -C package --transform='s|^./usr/|./|' --wildcards './boot/*' '*/modules.*' '*virtio*' '*/fs/*' '*crc*'
mv package/boot/vmlinuz-* kernel

# The initrd only mounts the disk. It is uncompressed, because decompression is slow in a guest.
version=$(ls package/lib/modules)
depmod -b package "$version"
modules=$(modprobe -d package -S "$version" -aD virtio_pci virtio_blk crc32c_generic ext4 |
    awk '/^insmod/ && !seen[$2]++ { print $2 }')
number=10
for module in $modules; do
    number=$((number + 1))
    xz -dcf "$module" >early/$number.ko
done
cp root/bin/busybox early
install /dev/stdin early/init <<'END'
#!/busybox sh
for module in /*.ko; do /busybox insmod $module; done
/busybox mount -t devtmpfs dev /dev && /busybox mount -t ext4 /dev/vda /new && /busybox mount --move /dev /new/dev
exec /busybox switch_root /new /sbin/init
END
(cd early && find . | cpio --quiet -o -H newc) >initrd
rm -rf package early linux-image-*.deb apt.conf root/etc/apt/apt.conf.d/99mmdebstrap
