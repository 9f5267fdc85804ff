#!/bin/bash
# workstation.sh CACHE STATE COMMAND...
# Runs a command as on the machine of the cluster's operator. The caller has entered the node's other namespaces and a new
# mount namespace. The command sees this machine's files, and can write only to the cache and to /tmp.
set -euo pipefail
cache=$1 state=$2
shift 2

mount -t proc proc /proc
mapfile -t mounts < <(findmnt --list --noheadings --output TARGET | grep -vE '^/(proc|sys|dev|run)(/|$)')
for directory in "$cache" /tmp; do mount --bind "$directory" "$directory"; done
mount -t tmpfs tmpfs /run
for name in hosts resolv.conf; do
    file=$(readlink -m "/etc/$name")
    [[ $file != /run/* ]] || install -D /dev/null "$file"
    mount --bind "$state/$name" "$file"
done
for directory in "${mounts[@]}"; do
    [[ $directory == /tmp || $directory == "$cache" ]] || ! mountpoint -q "$directory" || mount -o remount,bind,ro "$directory"
done
mount --bind -o ro /proc/sys /proc/sys
mount -t sysfs -o ro sysfs /sys
cd "$PWD"
exec "$@"
