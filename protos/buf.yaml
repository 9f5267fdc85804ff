# The contract is linted with the whole STANDARD set: `make protos-lint`.
version: v2
lint:
  use:
    - STANDARD
  ignore:
    - kvraft/etcd # its names are etcd's
  ignore_only:
    # These files re-export the commands that they defined in 0.3.0.
    IMPORT_NO_PUBLIC:
      - kvraft/v1/history.proto
      - kvraft/v1/media.proto
      - kvraft/v1/push.proto
      - kvraft/v1/settings.proto
breaking:
  use:
    - WIRE_JSON
