#!/bin/bash
# site.sh STATE COMMAND...
# Runs a command beside a bridge that has no route out. It must be the first process of new namespaces, so that every
# machine and every mount ends with it.
set -euo pipefail
[ $$ = 1 ] && [ -z "$(ip route)" ] || { echo "site.sh needs its own namespaces" >&2; exit 1; }
state=$1
shift

mount -t tmpfs tmpfs /run
# On one real disk, a machine's sync would wait for the writes of all others.
mkdir "$state/disks"
mount -t tmpfs -o mode=755,size=8G tmpfs "$state/disks"
mkdir -m 1777 /run/terminals
# The machines' systemd needs cgroup v2, but no controller. A mount in a cgroup namespace changes none of the host's options.
mkdir /run/cgroup
mount -t cgroup2 cgroup2 /run/cgroup
mount --bind "$state/hosts" /etc/hosts

ip link set lo up
ip link add lan address 02:00:00:00:00:fe up type bridge
ip address add 10.0.0.254/16 dev lan
mount --bind -o ro /proc/sys /proc/sys
"$@" # not `exec`: the first process must collect orphans
exit
