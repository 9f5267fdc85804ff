#!/bin/bash
# root.sh NODE OVERLAY [DIRECTORY TARGET[:ro]]... -- COMMAND...
# Runs a command in an overlay of the node's root, with /sys and /proc/sys read-only. It must be the first process of
# new namespaces, so that every mount ends with it.
set -euo pipefail
[ $$ = 1 ] || { echo "root.sh needs its own namespaces" >&2; exit 1; }
mkdir -p "$2"/{changes,work,root}
mount -t overlay -o "lowerdir=$1,upperdir=$2/changes,workdir=$2/work" overlay "$2/root"
cd "$2/root"
shift 2
while [ "$1" != -- ]; do
    target=.${2%:ro}
    mkdir -p "$target"
    mount --bind "$1" "$target"
    [[ $2 != *:ro ]] || mount -o remount,bind,ro "$target"
    shift 2
done
shift

mount -t proc proc proc
mount -t sysfs -o ro sysfs sys
mount -t tmpfs tmpfs run
mount -t tmpfs -o mode=755 tmpfs dev
cp -a /dev/{null,zero,full,random,urandom,tty,kmsg,loop-control} dev/
ln -s /proc/self/fd dev/fd
ln -s fd/0 dev/stdin
ln -s fd/1 dev/stdout
ln -s fd/2 dev/stderr
mkdir dev/shm dev/pts
mount -t tmpfs tmpfs dev/shm
mount -t devpts -o newinstance,ptmxmode=666 devpts dev/pts
ln -s pts/ptmx dev/ptmx
# Only the settings of the network namespace stay writable.
mount --bind proc/sys/net proc/sys/net
mount --rbind proc/sys proc/sys
mount -o remount,bind,ro proc/sys

mkdir old
pivot_root . old
export PATH=/usr/sbin:/usr/bin:/opt/env/bin HOME=/root LANG=C.UTF-8 AWS_EC2_METADATA_DISABLED=true
hash -r
umount --lazy /old
exec "$@"
