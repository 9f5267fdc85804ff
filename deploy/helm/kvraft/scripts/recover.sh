#!/bin/sh
# Runs `kvraft recover` only on the cluster that the operator has named. A repeated Job would split the new one.
set -eu
found=$(kvraft inspect --output json "$KVRAFT_DATA_DIR") || {
  code=$?
  echo "nothing was changed, because \`kvraft inspect\` failed with exit code $code: $found" >&2
  exit "$code"
}
case $found in
  *"\"cluster_id\": \"$CLUSTER_ID\""*) exec kvraft "$@" ;;
esac
echo "nothing was changed, because this volume does not have cluster $CLUSTER_ID: $found" >&2
exit 4
