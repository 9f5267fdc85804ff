#!/bin/sh
# Turns a minimal Debian into the system of every machine. It runs in that root, and leaves the package mirror in /mirror/debs.
set -eu

printf '#!/bin/sh\nexit 101\n' > /usr/sbin/policy-rc.d
chmod +x /usr/sbin/policy-rc.d
apt-get update -qq
apt-get install -qq --no-install-recommends -o Dpkg::Options::=--force-unsafe-io \
    systemd systemd-sysv dbus libpam-systemd openssh-server openssh-client sudo python3 \
    apt-utils bindfs curl fuse3 iproute2 openssl procps
apt-get clean
rm /usr/sbin/policy-rc.d /etc/ssh/ssh_host_*

# Like Debian's cloud image, the machines lack python3-venv. Local directories take the place of the package indexes.
apt-get install -qq --no-install-recommends --download-only python3-venv
mkdir -p /mirror/debs
cd /mirror/debs
mv /var/cache/apt/archives/*.deb .
apt-ftparchive packages . > Packages
echo 'deb [trusted=yes] file:/mirror/debs ./' > /etc/apt/sources.list
apt-get update -qq
printf '[global]\nno-index = true\nfind-links = /mirror/wheels\n' > /etc/pip.conf

# These units would act on the kernel or its devices, or run at random times.
for unit in systemd-sysctl.service systemd-modules-load.service systemd-binfmt.service proc-sys-fs-binfmt_misc.automount \
    proc-sys-fs-binfmt_misc.mount systemd-timesyncd.service systemd-timedated.service systemd-udevd.service \
    systemd-pstore.service systemd-random-seed.service systemd-remount-fs.service systemd-journald-audit.socket \
    kmod-static-nodes.service modprobe@.service dev-hugepages.mount dev-mqueue.mount sys-kernel-config.mount \
    sys-kernel-debug.mount sys-kernel-tracing.mount sys-fs-fuse-connections.mount console-getty.service \
    getty-static.service getty@.service user@.service fstrim.timer e2scrub_all.timer e2scrub_reap.service \
    apt-daily.timer apt-daily-upgrade.timer dpkg-db-backup.timer; do
    ln -sfn /dev/null "/etc/systemd/system/$unit"
done
mkdir -p /etc/systemd/journald.conf.d
printf '[Journal]\nReadKMsg=no\nAudit=no\nSystemMaxUse=32M\n' > /etc/systemd/journald.conf.d/machines.conf
systemctl --quiet enable systemd-networkd systemd-networkd-wait-online

# The operator has SSH and sudo on every machine. Root cannot log in.
useradd --create-home --shell /bin/bash op
chmod 700 ~op
echo 'op ALL=(ALL) NOPASSWD:ALL' > /etc/sudoers.d/op
runuser -u op -- sh -ec 'cd
    mkdir -m 700 .ssh
    ssh-keygen -q -t ed25519 -N "" -f .ssh/id_ed25519
    cp .ssh/id_ed25519.pub .ssh/authorized_keys
    printf "StrictHostKeyChecking accept-new\nBatchMode yes\nLogLevel ERROR\nKexAlgorithms curve25519-sha256\n" > .ssh/config'
