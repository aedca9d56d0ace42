#!/bin/sh
# Runs in a test host's own namespaces. Usage: boot.sh DIR HOSTNAME [PROGRAM]
set -eu
cd "$1/root"
echo "$2" >/proc/sys/kernel/hostname
# The disks of other tests would stay busy.
while read -r device place _; do
  case $device:$place in /dev/loop*:/tmp/* | /dev/loop*:/var/tmp/* | /dev/loop*:/dev/shm/*)
    case $1/ in "$place"/*) ;; *) umount -n --lazy "$place" || true ;; esac ;;
  esac
done </proc/mounts
mkdir -p work/etc work/lib home root log local/sbin run/systemd/system run/sshd run/mock
touch ../mainstay.log ../sshd.log log/mainstay.log log/sshd.log
# Relative paths: DIR may be below one of the places that are covered.
bind() { mount -n --no-canonicalize --rbind "$@"; }
bind ../mainstay.log log/mainstay.log
bind ../sshd.log log/sshd.log
if [ -n "$3" ]; then
  touch local/lib/mock/mainstay
  mount -n --bind -o ro "$3" "$PWD/local/lib/mock/mainstay"
  ln -s ../lib/mock/mainstay local/bin/mainstay
fi
mount -n -t overlay -o lowerdir=/etc,upperdir=etc,workdir=work/etc,volatile overlay /etc
mount -n -t overlay -o lowerdir=/var/lib,upperdir=lib,workdir=work/lib,volatile overlay /var/lib
bind run /run
bind log /var/log
bind local /usr/local
bind home /home
bind root /root
cd /
/usr/sbin/sshd -E /var/log/sshd.log || { cat /var/log/sshd.log >&2; exit 1; }
timeout 20 sh -c 'until [ -s /run/sshd.pid ]; do sleep 0.01; done'
