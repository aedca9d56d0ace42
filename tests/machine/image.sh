#!/usr/bin/env bash
# Prints the directory with the guest's disk and kernel, and makes them first if this file has changed.
# The guest is a Debian server with PostgreSQL and Valkey, and without Mainstay.
set -euo pipefail
cache=$(realpath "$(dirname "$0")/../../.deps")/machine
image=$cache/$(sha256sum <"$0" | cut -c 1-16)
[ ! -d "$image" ] || { echo "$image"; exit; }

# The kernel's package asks for a maker of an initramfs. The guest boots without one, from NVMe.
packages=linux-image-cloud-amd64,tiny-initramfs,systemd-sysv,udev,dbus,openssh-server,nftables,iproute2,kmod,e2fsprogs
packages=$packages,procps,curl,jq,ca-certificates,debconf,postgresql,valkey-server
# shellcheck disable=SC2016
mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Label: Debian' | sed -n 1p)
[ -n "$mirror" ] || { echo "apt knows no Debian mirror; run: apt-get update" >&2; exit 1; }

mkdir -p "$cache"
work=$(mktemp -d "$cache/making.XXXX")
root=$work/root
trap 'rm -rf --one-file-system "$work"' EXIT
# shellcheck disable=SC2016
mmdebstrap --verbose --variant=apt --include="$packages" \
  --dpkgopt='path-exclude=/usr/share/locale/*' --dpkgopt='path-exclude=/usr/share/doc/*' \
  --essential-hook='mkdir -p "$1/etc/postgresql-common/createcluster.d"' \
  --essential-hook='echo "create_main_cluster = false" >"$1/etc/postgresql-common/createcluster.d/none.conf"' \
  trixie "$root" "deb $mirror trixie main" >&2

printf '/dev/nvme0n1 / ext4 defaults 0 0\n/dev/vdb /srv ext4 ro 0 0\n' >"$root/etc/fstab"
echo server >"$root/etc/hostname"
printf '127.0.0.1 localhost\n127.0.1.1 server\n::1 localhost\n' >"$root/etc/hosts"
: >"$root/etc/resolv.conf"
printf '[Match]\nName=eth0\n[Network]\nAddress=10.0.2.15/24\nLinkLocalAddressing=no\n' >"$root/etc/systemd/network/eth0.network"
# With an ID, the first boot is like any other. The journal of one boot is also found in the next.
tr -d - </proc/sys/kernel/random/uuid >"$root/etc/machine-id"
ssh-keygen -q -t ed25519 -N '' -C test -f "$work/key"
install -D -m 600 "$work/key.pub" "$root/root/.ssh/authorized_keys"
printf 'UsePAM no\nKexAlgorithms curve25519-sha256\n' >"$root/etc/ssh/sshd_config.d/test.conf"
chroot "$root" systemctl -q enable systemd-networkd
# These only cost time.
rm -r "$root/etc/systemd/system/timers.target.wants"
chroot "$root" systemctl -q mask valkey-server postgresql e2scrub_reap getty.target systemd-tmpfiles-clean.timer ldconfig \
  systemd-{journal-catalog-update,hwdb-update,update-done,binfmt,pstore,logind,sysusers,network-generator,udev-load-credentials} \
  systemd-{networkd-persistent-storage,random-seed,modules-load} modprobe@.service proc-sys-fs-binfmt_misc.automount \
  {dev-hugepages,dev-mqueue,sys-fs-fuse-connections,sys-kernel-{config,debug,tracing}}.mount
mkdir -p "$root/etc/systemd/system-generators"
for generator in "$root"/usr/lib/systemd/system-generators/*; do
  [[ $generator == *fstab* ]] || ln -s /dev/null "$root/etc/systemd/system-generators/${generator##*/}"
done
mkdir -p "$root/etc/systemd/system/systemd-udev-trigger.service.d"
printf '[Service]\nExecStart=\nExecStart=udevadm trigger -c add -s virtio -s block -s net\n' \
  >"$root/etc/systemd/system/systemd-udev-trigger.service.d/few.conf"
# A busy emulator may need longer than systemd waits for a disk.
printf '[Manager]\nDefaultDeviceTimeoutSec=600\n' >>"$root/etc/systemd/system.conf"

cp "$root"/boot/vmlinuz-* "$work/kernel"
mkfs.ext4 -q -E lazy_itable_init=0 -d "$root" "$work/system.raw" 4G >&2
rm -rf --one-file-system "$root"
mv -T "$work" "$image"
echo "$image"
