#!/bin/sh
# Installs this directory's renewed certificates, a push worker's token and a hook's secret. It restarts only a gateway.
# Usage: renew.sh [[SSH_OPTION...] DESTINATION]    Without a destination, it installs on this machine.
set -eu
here=$(dirname -- "$0")

case ${1:-} in
  -h | --help) exec sed -n '2,3s/^# //p' "$0" ;;
esac
if [ $# -gt 0 ]; then
  # shellcheck disable=SC2016 # expanded at the destination
  tar -cf - -C "$here" . | ssh "$@" 'd=$(mktemp -d) && trap "rm -r \"\$d\"" EXIT && mkdir "$d/in" && tar -xf - -C "$d/in" && sh "$d/in/renew.sh"'
  exit
fi
CDPATH='' cd -- "$here"
[ "$(id -u)" = 0 ] || exec sudo sh ./renew.sh

fail() {
  echo "renew.sh: $1; nothing was changed" >&2
  exit 1
}

# Prints the names in a file's certificates, or fails.
names() {
  shown=$(/opt/kvraft/bin/kvraft certs show "$1") && printf '%s\n' "$shown" | grep -v '^until '
}

# Returns whether two files are equal. The second may be missing.
same() {
  [ -e "$2" ] || return 1
  cmp -s "$1" "$2" && return
  [ $? = 1 ] || fail "$1 cannot be compared with $2"
  return 1
}

if [ -e kvraft.toml ]; then
  tls=/etc/kvraft/tls owner=kvraft leaves="server peer" files="client-ca.pem peer-ca.pem"
elif [ -e push.toml ]; then
  tls=/etc/kvraft/push owner=kvraft-push leaves=client files=ca.pem
else
  tls=/etc/kvraft/gateway-tls owner=root leaves="server client" files=ca.pem
fi
[ -x /opt/kvraft/bin/kvraft ] || fail "/opt/kvraft/bin/kvraft is missing"
[ -d $tls ] || fail "$tls is missing on this machine"
for file in $files; do
  ! same "$file" "$tls/$file" || continue
  renewed=$(names "$file") || fail "$file cannot be read"
  installed=$(names "$tls/$file") || fail "$tls/$file cannot be read"
  [ "$renewed" = "$installed" ] || fail "$tls/$file has other CAs"
done
for leaf in $leaves; do
  if [ "$leaf" = server ]; then
    [ -e $tls/server.pem ] || continue # a proxy terminates TLS
    installed=$(names $tls/server.pem) || fail "$tls/server.pem cannot be read"
    if ! echo "$installed" | grep -q '^issuer *CN=kvraft .* callers$'; then
      echo "kept $tls/server.pem, which is from another CA"
      continue
    fi
  fi
  # A renewal keeps the key, so this also detects the wrong machine.
  same "$leaf-key.pem" "$tls/$leaf-key.pem" ||
    fail "$tls/$leaf-key.pem is another key: check the destination, or copy the PEM files yourself"
  files="$files $leaf.pem"
done
for secret in token hook.secret; do
  if [ -e $secret ] && ! same $secret $tls/$secret; then
    newer=$(find $tls -name $secret -newer $secret) || fail "the age of $tls/$secret cannot be checked"
    [ -z "$newer" ] || fail "$tls/$secret is newer than the one here: copy it to this directory"
    files="$files $secret"
  fi
done

for file in $files; do
  install -p -m 600 -o $owner "$file" "$tls/$file.new"
  sync "$tls/$file.new"
  mv "$tls/$file.new" "$tls/$file"
done
# systemd gives a gateway copies of its files.
[ ! -e gateway.toml ] || systemctl try-restart kvraft-gateway.service
echo "installed in $tls: $files"
