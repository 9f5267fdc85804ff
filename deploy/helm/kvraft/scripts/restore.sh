#!/bin/sh
# Runs `kvraft restore` in a subdirectory of the volume. A node refuses the volume until that is gone, so the
# pods cannot bootstrap an empty cluster after a restore that has failed.
# KVRAFT_DATA_DIR is the node's data directory, and VOLUME is where its claim is mounted.
set -eu
case $KVRAFT_DATA_DIR/ in
  "$VOLUME"/*) ;;
  *) echo "KVRAFT_DATA_DIR is $KVRAFT_DATA_DIR, but a node gets only what is restored below $VOLUME" >&2; exit 4 ;;
esac
staging=$KVRAFT_DATA_DIR/unfinished-restore
mkdir -p "$KVRAFT_DATA_DIR"
# A listing fails on an I/O error, whereas `test -e` would report that the file is absent.
listing=$(ls -A "$KVRAFT_DATA_DIR")
names=$(echo "$listing" | tr '\n' /)
has() {
  case /$names/ in */"$1"/*) true ;; *) false ;; esac
}
# Only an interrupted restore leaves a log or a state that may be deleted.
if has FORMAT || { ! has unfinished-restore && { has log || has state; }; }; then
  echo "this volume already holds a node: delete the cell's claims first (docs/operating/kubernetes-recovery.md)" >&2
  exit 4
fi
mkdir -p "$staging"
rm -rf "${staging:?}/data" "$KVRAFT_DATA_DIR/log" "$KVRAFT_DATA_DIR/state"
kvraft "$@" --data-dir "$staging/data"
mv "$staging/data/log" "$staging/data/state" "$KVRAFT_DATA_DIR"
sync "$KVRAFT_DATA_DIR"
mv "$staging/data/FORMAT" "$KVRAFT_DATA_DIR"
kvraft inspect "$KVRAFT_DATA_DIR" || {
  code=$?
  rm "$KVRAFT_DATA_DIR/FORMAT"
  echo "the restored data cannot be read, so no node will start on it" >&2
  exit "$code"
}
rm -r "$staging"
sync "$KVRAFT_DATA_DIR"
