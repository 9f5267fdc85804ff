#!/bin/sh
# Installs this directory, written by `kvraft init`, and starts its systemd unit. It overwrites no file; `kvraft apply` does more.
# Usage: install.sh [[SSH_OPTION...] DESTINATION]    Without a destination, it installs on this machine.
set -eu
here=$(dirname -- "$0")

case ${1:-} in
  -h | --help) exec sed -n '2,3s/^# //p' "$0" ;;
esac
if [ $# -gt 0 ]; then
  # shellcheck disable=SC2016 # expanded at the destination
  tar -cf - -C "$here" . | ssh "$@" 'd=$(mktemp -d) && trap "rm -r \"\$d\"" EXIT && mkdir "$d/in" && tar -xf - -C "$d/in" && sh "$d/in/install.sh"'
  exit
fi
CDPATH='' cd -- "$here"
[ "$(id -u)" = 0 ] || exec sudo sh ./install.sh

fail() {
  echo "install.sh: $1; nothing was installed" >&2
  exit 1
}

if [ -e kvraft.toml ]; then
  unit=kvraft.service tls=/etc/kvraft/tls owner=kvraft files="kvraft.toml node.env" optional="initial-auth.json backup.key"
  backups=$(sed -n 's/^backup_directory *= *"\([^"]*\)".*/\1/p' kvraft.toml)
  if [ -e /var/lib/kvraft ]; then
    found=$(ls -A /var/lib/kvraft) || fail "/var/lib/kvraft cannot be listed"
    [ -z "$found" ] || [ "$found" = lost+found ] || fail "/var/lib/kvraft already contains data"
  fi
elif [ -e push.toml ]; then
  unit=kvraft-push.service tls=/etc/kvraft/push owner=kvraft-push files="" optional=""
else
  unit=kvraft-gateway.service tls=/etc/kvraft/gateway-tls owner=root files="gateway.toml gateway.env" optional=policy.toml
  credential=/run/credentials/$unit/hook.secret
  secret=$(sed -n "s/^ *hook_secret_file *= *[\"']\([^\"']*\).*/\1/p" gateway.toml)
  case $secret in
    "$credential") [ -e hook.secret ] ;;
    "" | /run/credentials/*) ;;
    /*) runuser -u nobody -- test -r "$secret" || echo "install.sh: warning: the unit cannot read $secret; use $credential" >&2 ;;
    *) false ;;
  esac || fail "the gateway could not read $secret: put hook.secret beside gateway.toml, and set hook_secret_file = \"$credential\""
fi
for file in $optional; do
  [ ! -e "$file" ] || files="$files $file"
done
[ -x /opt/kvraft/bin/kvraft ] || fail "/opt/kvraft/bin/kvraft is missing: install kvraft on this machine first"
targets="$tls /etc/systemd/system/$unit"
for file in $files; do
  targets="$targets /etc/kvraft/$file"
done
for path in $targets; do
  if [ -e "$path" ] || [ -L "$path" ]; then fail "$path already exists"; fi
done

# None of the targets existed, so removing them after a failure loses nothing, and the script can run again.
undo() {
  [ ! -e /etc/systemd/system/$unit ] || systemctl disable --now $unit || true
  # shellcheck disable=SC2086 # a list of paths
  rm -rf $targets
  fail "a step failed and the copied files were removed"
}
trap undo EXIT
trap 'exit 1' HUP INT PIPE TERM

id $owner > /dev/null 2>&1 || useradd --system --home-dir /var/lib/kvraft $owner
[ -d /etc/kvraft ] || install -d -m 755 /etc/kvraft
install -d -m 700 -o $owner $tls
if [ -e push.toml ]; then
  # With the providers' keys, whatever their names.
  cp -RL . $tls
  chown -R $owner $tls
  chmod -R go= $tls
else
  install -m 600 -o $owner ./*.pem $tls
  [ ! -e hook.secret ] || install -m 600 -o $owner hook.secret $tls
fi
for file in $files; do
  # The gateway runs as a dynamic user, and its configuration contains no secret.
  case $file in gateway.toml | policy.toml) mode=644 ;; *) mode=600 ;; esac
  install -m $mode -o $owner "$file" /etc/kvraft
done
if [ -n "${backups:-}" ]; then
  # An existing directory may be shared. A hung or dead mount must not prevent the start.
  timeout 5 test -d "$backups" || timeout 5 install -d -m 700 -o $owner "$backups" || true
  timeout 5 runuser -u $owner -- test -w "$backups" ||
    echo "install.sh: warning: backups will fail until the user $owner can write to $backups" >&2
fi
install -m 644 $unit /etc/systemd/system
# A symbolic link may lead the storage into a directory that the unit makes read-only.
allow_storage() {
  case $1/ in /usr/* | /etc/* | /boot/* | /efi/*) disable_line ProtectSystem=full ;; esac
  sed -n 's/^ReadOnlyPaths=-//p' $unit | while read -r protected; do
    case $1/ in "$protected"/*) disable_line "ReadOnlyPaths=-$protected" ;; esac
  done
}
disable_line() {
  sed -i "s|^$1\$|# Disabled for the storage of backups or media: &|" /etc/systemd/system/$unit
}
if [ -e kvraft.toml ]; then
  sed -nE 's#^(backup_directory|backup_archive_store|media_store) *= *"(/[^"]*)".*#\2#p' kvraft.toml | while read -r store; do
    allow_storage "$(timeout 5 realpath -m "$store")"
  done
fi
# The first start of a node waits for the other nodes.
[ -n "${KVRAFT_INSTALL_ONLY:-}" ] || systemctl enable --now --no-block $unit
trap - EXIT
echo "installed $unit, which is starting; its log: journalctl -u $unit"
