#!/bin/sh
# Runs `kvraft recover` only on the cluster that the operator has named. A repeated Job would split the new one.
# KVRAFT_DATA_DIR is the node's data directory, at or below VOLUME. OTHER_VOLUME has a damaged node's, if it is set.
set -eu
inspect() {
  found=$(kvraft inspect --output json "$KVRAFT_DATA_DIR") || {
    code=$?
    echo "$1, because \`kvraft inspect\` failed with exit code $code: $found" >&2
    exit "$code"
  }
}
has_named_cluster() {
  case $found in *"\"cluster_id\": \"$CLUSTER_ID\""*) true ;; *) false ;; esac
}
inspect "nothing was changed"
if ! has_named_cluster; then
  echo "nothing was changed, because this volume does not have cluster $CLUSTER_ID: $found" >&2
  exit 4
fi
kvraft "$@" "$KVRAFT_DATA_DIR" ${OTHER_VOLUME:+"--log-from=$OTHER_VOLUME${KVRAFT_DATA_DIR#"$VOLUME"}"}
inspect "the recovery could not be verified"
if has_named_cluster; then
  echo "the recovery has failed, because this volume still has cluster $CLUSTER_ID" >&2
  exit 4
fi
