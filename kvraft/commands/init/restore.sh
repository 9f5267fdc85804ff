#!/bin/sh
# One step of `kvraft init --restore`, on the machine of a node.
# Usage: restore.sh status | install | check FLAG... | plan FLAG... | stop | stage FLAG... | discard | swap NAME [NODE_ID MEMBERS] | start
# For a node without systemd, the environment has `data`, `python` and the text of its `config`.
# shellcheck disable=SC2154
set -eu
variables=
if [ "${0##*/}" = restore.sh ]; then # otherwise the script is read from stdin
  [ "$(id -u)" = 0 ] || exec sudo sh "$0" "$@"
  data=/var/lib/kvraft variables=/etc/kvraft/node.env
fi
step=$1
shift

# Runs a command of kvraft with the node's configuration.
kvraft() {
  if [ -z "$variables" ]; then
    printf '%s\n' "$config" | "$python" -P -m kvraft "$@" --config /dev/stdin
    return
  fi
  set -a
  # shellcheck disable=SC1091 # the credentials for S3
  [ ! -e /etc/kvraft/media.env ] || . /etc/kvraft/media.env
  cd /
  runuser -u kvraft -- /opt/kvraft/bin/kvraft "$@" --config /etc/kvraft/kvraft.toml
}

case $step in
  status)
    if [ ! -e "$variables" ]; then
      echo missing
      exit
    fi
    case $(systemctl is-active kvraft) in
      inactive | failed) ;;
      active | activating | deactivating | reloading | refreshing) echo running ;;
      *) echo "systemctl cannot tell whether the node is running" >&2 && exit 1 ;;
    esac
    ;;
  install)
    KVRAFT_INSTALL_ONLY=1 sh "$(dirname -- "$0")/install.sh"
    ;;
  check)
    kvraft config check "$@"
    ;;
  stop)
    systemctl stop kvraft
    ;;
  plan | stage)
    rm -rf "$data/restored"
    # The mount point of a new disk exists, but belongs to root.
    [ -z "$variables" ] || [ -e "$data/FORMAT" ] || install -d -m 700 -o kvraft "$data"
    [ "$step" = stage ] || set -- "$@" --dry-run
    kvraft restore "$@" --data-dir "$data/restored"
    # A flag such as --help succeeds without a result, and `swap` would leave the node empty.
    if [ "$step" = stage ] && [ ! -d "$data/restored/state" ]; then
      echo "kvraft restore has written no data" >&2
      exit 1
    fi
    ;;
  discard)
    rm -rf "$data/restored"
    ;;
  swap)
    # Only the node's own files: media or backups may be in the same directory.
    for name in new new.tmp log state CELL MIGRATION REMOVED replaced; do
      [ -e "$data/$name" ] || continue
      mkdir -p "$data/$1"
      mv "$data/$name" "$data/$1"
    done
    [ ! -d "$data/$1" ] || [ ! -e "$data/FORMAT" ] || cp -p "$data/FORMAT" "$data/$1"
    if [ -d "$data/restored" ]; then
      mv "$data/restored/FORMAT" "$data/restored/state" "$data/restored/log" "$data"
      rm -r "$data/restored"
    fi
    if [ -n "$variables" ] && [ $# -gt 1 ]; then
      kept=$(sed -E '/^KVRAFT_(JOIN|NODE_ID|INITIAL_MEMBERS)=/d' "$variables")
      printf '%s\n' ${kept:+"$kept"} "KVRAFT_NODE_ID=$2" "KVRAFT_INITIAL_MEMBERS=\"$3\"" > "$variables"
    fi
    [ ! -d "$data" ] || sync "$data"
    ;;
  start)
    systemctl enable --now --no-block kvraft.service
    ;;
esac
