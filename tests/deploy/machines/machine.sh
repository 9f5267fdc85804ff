#!/bin/bash
# machine.sh DIRECTORY LAYERS MIRROR SHARE
# Boots systemd in an overlay of the layers, which are separated by colons. It must be the first process of new namespaces.
# /sys and /proc/sys are read-only there, except for the machine's own cgroup and its own network's settings.
set -euo pipefail
[ $$ = 1 ] && [ -z "$(ip route)" ] || { echo "machine.sh needs its own namespaces" >&2; exit 1; }
own=$1 layers=$2 mirror=$3 share=$4

mount -t overlay -o "lowerdir=$layers,upperdir=$own/changes,workdir=$own/work,redirect_dir=on" overlay "$own/root"
cd "$own/root"
mkdir -p mirror nas old
mount --bind -o ro "$mirror" mirror
mount --bind "$share" nas
if [ -e "$own/disk" ]; then
    mkdir -p disk
    mount -o loop "$own/disk" disk
fi

mount -t proc proc proc
mount --bind proc/sys/net proc/sys/net
mount --rbind proc/sys proc/sys
mount -o remount,bind,ro proc/sys
for each in sysrq-trigger irq bus fs; do
    [ ! -e proc/$each ] || mount --bind -o ro proc/$each proc/$each
done
cat /proc/sys/kernel/random/uuid > "$own/boot_id"
mount --bind -o ro "$own/boot_id" proc/sys/kernel/random/boot_id
mount -t sysfs -o ro sysfs sys
mount -t cgroup2 cgroup2 sys/fs/cgroup

mount -t tmpfs -o mode=755 tmpfs run
mkdir run/host run/terminals
echo machines > run/host/container-manager # in a container, a shutdown remounts and detaches nothing
mount --bind /run/terminals run/terminals

mount -t tmpfs -o mode=755 tmpfs dev
cp -a /dev/{null,zero,full,random,urandom,tty,fuse} dev/
chmod 666 dev/fuse
mkdir dev/shm dev/pts
mount -t devpts -o newinstance,ptmxmode=666,gid=5,mode=620 devpts dev/pts
ln -s pts/ptmx dev/ptmx

pivot_root . old
hash -r
umount --lazy /old
mount --make-rshared /
[ ! -w /proc/sys/vm/swappiness ] || { echo "the kernel's settings are writable" >&2; exit 1; }
[ -e /etc/ssh/ssh_host_ed25519_key ] || ssh-keygen -q -t ed25519 -N '' -f /etc/ssh/ssh_host_ed25519_key
exec env -i container=machines setpriv --bounding-set "$DROPPED_CAPABILITIES" /lib/systemd/systemd
