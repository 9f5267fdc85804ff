version: v2
inputs:
  - directory: ../../protos
    # Only what a device can call, which keeps the bundle small.
    types:
      - kvraft.v1.ContactService
      - kvraft.v1.DeviceService
      - kvraft.v1.GroupService
      - kvraft.v1.HistoryService
      - kvraft.v1.MediaService.DeleteMedia
      - kvraft.v1.MediaService.GetMedia
      - kvraft.v1.MediaService.ListMedia
      - kvraft.v1.MessageService.DeleteMessage
      - kvraft.v1.MessageService.EditMessage
      - kvraft.v1.MessageService.GetQueue
      - kvraft.v1.MessageService.SendMessage
      - kvraft.v1.PrekeyService
      - kvraft.v1.PushService.DeletePushToken
      - kvraft.v1.PushService.SetPushToken
      - kvraft.v1.SessionService.GetPresence
      - kvraft.v1.SessionService.ListDevices
      - kvraft.v1.SessionService.RegisterDevice
      - kvraft.v1.SessionService.RemoveDevice
      - kvraft.v1.SessionService.RevokeSessions
      - kvraft.v1.SettingsService
    # Only the server and the reference read these options.
    exclude_types:
      - kvraft.v1.checked_alone
      - kvraft.v1.effective_since
      - kvraft.v1.max_bytes
      - kvraft.v1.max_items
      - kvraft.v1.max_values
      - kvraft.v1.may_be_empty
      - kvraft.v1.new_id
      - kvraft.v1.operation
      - kvraft.v1.part
      - kvraft.v1.since
      - kvraft.v1.zero_error
plugins:
  - local: protoc-gen-es
    out: src/gen
    opt: [target=ts, import_extension=js]
    include_imports: true
clean: true
