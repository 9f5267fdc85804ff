version: v2
inputs:
  - directory: ../../protos
    paths:
      - ../../protos/kvraft/v1/contact.proto
      - ../../protos/kvraft/v1/device.proto
      - ../../protos/kvraft/v1/group.proto
      - ../../protos/kvraft/v1/history.proto
      - ../../protos/kvraft/v1/media.proto
      - ../../protos/kvraft/v1/prekey.proto
      - ../../protos/kvraft/v1/push.proto
      - ../../protos/kvraft/v1/settings.proto
plugins:
  - local: protoc-gen-es
    out: src/gen
    opt: [target=ts, import_extension=js]
    include_imports: true
clean: true
