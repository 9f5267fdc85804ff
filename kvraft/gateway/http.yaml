# HTTP mapping of the gRPC API. The google.api.Http rules are kept out of protos/ so that generated clients do not
# depend on googleapis. grpc-gateway accepts this file as --grpc_api_configuration. See docs/clients/rest.md.
type: google.api.Service
config_version: 3
http:
  rules:
    # Keys. `value` is sent as raw bytes, not JSON.
    - {selector: kvraft.v1.KvService.Put, put: "/v1/keys/{key=**}", body: value}
    - {selector: kvraft.v1.KvService.Get, get: "/v1/keys/{key=**}", response_body: kv.value}
    - {selector: kvraft.v1.KvService.Delete, delete: "/v1/keys/{key=**}"}
    - {selector: kvraft.v1.KvService.Range, get: "/v1/keys"}
    - {selector: kvraft.v1.KvService.StreamRange, get: "/v1/keys:stream"}
    - {selector: kvraft.v1.KvService.ListOwnedKeys, get: "/v1/keys:owned"}
    - {selector: kvraft.v1.KvService.DeleteRange, delete: "/v1/keys"}
    - {selector: kvraft.v1.KvService.CompactRevisions, post: "/v1/keys:compactRevisions", body: "*"}
    - {selector: kvraft.v1.KvService.CompareAndSet, post: "/v1/keys:compareAndSet", body: "*"}
    - {selector: kvraft.v1.KvService.Touch, post: "/v1/keys:touch", body: "*"}
    - {selector: kvraft.v1.KvService.Increment, post: "/v1/keys:increment", body: "*"}
    - {selector: kvraft.v1.KvService.BatchWrite, post: "/v1/keys:batchWrite", body: "*"}
    - {selector: kvraft.v1.KvService.Txn, post: "/v1/keys:txn", body: "*"}

    # Leases.
    - {selector: kvraft.v1.LeaseService.GrantLease, post: "/v1/leases", body: "*"}
    - {selector: kvraft.v1.LeaseService.ListLeases, get: "/v1/leases"}
    - {selector: kvraft.v1.LeaseService.GetLease, get: "/v1/leases/{lease_id}"}
    - {selector: kvraft.v1.LeaseService.KeepAliveLease, post: "/v1/leases/{lease_id}:keepAlive", body: "*"}
    - {selector: kvraft.v1.LeaseService.RevokeLease, delete: "/v1/leases/{lease_id}"}

    # Messages.
    - {selector: kvraft.v1.MessageService.SendMessage, post: "/v1/messages", body: "*"}
    - {selector: kvraft.v1.MessageService.BatchSendMessages, post: "/v1/messages:batchSend", body: "*"}
    - {selector: kvraft.v1.MessageService.EditMessage, post: "/v1/messages:edit", body: "*"}
    - {selector: kvraft.v1.MessageService.DeleteMessage, post: "/v1/messages:delete", body: "*"}
    - selector: kvraft.v1.MessageService.PullMessages
      get: "/v1/users/{user_id}/devices/{device_id}/messages"
    - selector: kvraft.v1.MessageService.LeaseMessages
      post: "/v1/users/{user_id}/devices/{device_id}/messages:lease"
      body: "*"
    - selector: kvraft.v1.MessageService.AcknowledgeMessages
      post: "/v1/users/{user_id}/devices/{device_id}/messages:acknowledge"
      body: "*"
    - {selector: kvraft.v1.MessageService.ListQueues, get: "/v1/queues"}
    - {selector: kvraft.v1.MessageService.GetQueue, get: "/v1/users/{user_id}/devices/{device_id}/queue"}
    - selector: kvraft.v1.MessageService.PurgeQueue
      post: "/v1/users/{user_id}/devices/{device_id}/queue:purge"
      body: "*"
    - selector: kvraft.v1.MessageService.ListDeadLetters
      get: "/v1/users/{user_id}/devices/{device_id}/deadLetters"
    - selector: kvraft.v1.MessageService.RedriveDeadLetters
      post: "/v1/users/{user_id}/devices/{device_id}/deadLetters:redrive"
      body: "*"
    - selector: kvraft.v1.MessageService.DeleteDeadLetters
      post: "/v1/users/{user_id}/devices/{device_id}/deadLetters:delete"
      body: "*"

    # History and settings. A conversation is named by `peerId` or `groupId`.
    - {selector: kvraft.v1.HistoryService.ListConversations, get: "/v1/users/{user_id}/conversations"}
    - {selector: kvraft.v1.HistoryService.GetConversation, get: "/v1/users/{user_id}/conversation"}
    - {selector: kvraft.v1.HistoryService.GetUnreadTotal, get: "/v1/users/{user_id}/unread"}
    - {selector: kvraft.v1.HistoryService.ListHistory, get: "/v1/users/{user_id}/history"}
    - {selector: kvraft.v1.HistoryService.Synchronize, get: "/v1/users/{user_id}/conversations:synchronize"}
    - {selector: kvraft.v1.HistoryService.MarkRead, post: "/v1/users/{user_id}/history:markRead", body: "*"}
    - {selector: kvraft.v1.HistoryService.SetReaction, post: "/v1/users/{user_id}/history:react", body: "*"}
    - {selector: kvraft.v1.HistoryService.ListReactions, get: "/v1/users/{user_id}/reactions"}
    - {selector: kvraft.v1.HistoryService.ClearConversation, post: "/v1/users/{user_id}/history:clear", body: "*"}
    - {selector: kvraft.v1.HistoryService.ImportHistory, post: "/v1/history:import", body: "*"}
    - {selector: kvraft.v1.GroupService.ImportGroup, post: "/v1/groups:import", body: "*"}
    - {selector: kvraft.v1.SettingsService.GetUserSettings, get: "/v1/users/{user_id}/settings"}
    - {selector: kvraft.v1.SettingsService.UpdateUserSettings, patch: "/v1/users/{user_id}/settings", body: "*"}
    - {selector: kvraft.v1.HistoryService.ListConversationSettings, get: "/v1/users/{user_id}/conversationSettings"}
    - selector: kvraft.v1.HistoryService.UpdateConversationSettings
      patch: "/v1/users/{user_id}/conversationSettings"
      body: "*"

    # Push tokens and the push feed.
    - selector: kvraft.v1.PushService.SetPushToken
      put: "/v1/users/{user_id}/devices/{device_id}/pushToken"
      body: token
    - {selector: kvraft.v1.PushService.DeletePushToken, delete: "/v1/users/{user_id}/devices/{device_id}/pushToken"}
    - {selector: kvraft.v1.PushService.ListPushTokens, get: "/v1/users/{user_id}/pushTokens"}
    - {selector: kvraft.v1.PushService.LeasePushEntries, post: "/v1/pushEntries:lease", body: "*"}
    - {selector: kvraft.v1.PushService.AcknowledgePushEntries, post: "/v1/pushEntries:acknowledge", body: "*"}

    # The change feed.
    - {selector: kvraft.v1.ChangeService.UpdateSubscription, put: "/v1/subscriptions/{subscription.name}", body: subscription}
    - {selector: kvraft.v1.ChangeService.DeleteSubscription, delete: "/v1/subscriptions/{subscription}"}
    - {selector: kvraft.v1.ChangeService.ListSubscriptions, get: "/v1/subscriptions"}
    - {selector: kvraft.v1.ChangeService.LeaseChanges, post: "/v1/subscriptions/{subscription}:lease", body: "*"}
    - {selector: kvraft.v1.ChangeService.AcknowledgeChanges, post: "/v1/subscriptions/{subscription}:acknowledge", body: "*"}

    # Devices, sessions, presence.
    - {selector: kvraft.v1.SessionService.RegisterDevice, put: "/v1/users/{user_id}/devices/{device_id}", body: "*"}
    - {selector: kvraft.v1.SessionService.RemoveDevice, delete: "/v1/users/{user_id}/devices/{device_id}"}
    - {selector: kvraft.v1.SessionService.ListDevices, get: "/v1/users/{user_id}/devices"}
    - selector: kvraft.v1.SessionService.OpenSession
      post: "/v1/users/{user_id}/devices/{device_id}/session"
      body: "*"
    - {selector: kvraft.v1.SessionService.GetSession, get: "/v1/users/{user_id}/devices/{device_id}/session"}
    - {selector: kvraft.v1.SessionService.CloseSession, delete: "/v1/users/{user_id}/devices/{device_id}/session"}
    - {selector: kvraft.v1.SessionService.RevokeSessions, post: "/v1/users/{user_id}:revokeSessions", body: "*"}
    - {selector: kvraft.v1.SessionService.ListSessions, get: "/v1/sessions"}
    - {selector: kvraft.v1.SessionService.GetPresence, get: "/v1/presence"}
    - {selector: kvraft.v1.SessionService.WatchPresence, get: "/v1/presence:watch"}

    # Contacts and blocked users.
    - {selector: kvraft.v1.ContactService.UpdateContact, post: "/v1/users/{user_id}/contacts", body: update}
    - selector: kvraft.v1.ContactService.BatchUpdateContacts
      post: "/v1/users/{user_id}/contacts:batchUpdate"
      body: "*"
    - {selector: kvraft.v1.ContactService.UploadContacts, post: "/v1/users/{user_id}/contacts:upload", body: "*"}
    - {selector: kvraft.v1.ContactService.FindUsers, post: "/v1/users:find", body: "*"}
    - {selector: kvraft.v1.ContactService.ListContacts, get: "/v1/users/{user_id}/contacts"}
    - {selector: kvraft.v1.ContactService.GetContact, get: "/v1/users/{user_id}/contacts/{contact_id}"}
    - {selector: kvraft.v1.ContactService.DeleteContact, delete: "/v1/users/{user_id}/contacts/{contact_id}"}
    - {selector: kvraft.v1.ContactService.BlockUser, put: "/v1/users/{user_id}/blocked/{blocked_id}", body: "*"}
    - {selector: kvraft.v1.ContactService.UnblockUser, delete: "/v1/users/{user_id}/blocked/{blocked_id}"}
    - {selector: kvraft.v1.ContactService.ListBlockedUsers, get: "/v1/users/{user_id}/blocked"}

    # Groups.
    - {selector: kvraft.v1.GroupService.CreateGroup, post: "/v1/groups", body: "*"}
    - {selector: kvraft.v1.GroupService.GetGroup, get: "/v1/groups/{group_id}"}
    - {selector: kvraft.v1.GroupService.UpdateGroup, patch: "/v1/groups/{group.group_id}", body: "*"}
    - {selector: kvraft.v1.GroupService.DeleteGroup, delete: "/v1/groups/{group_id}"}
    - {selector: kvraft.v1.GroupService.ListGroupMembers, get: "/v1/groups/{group_id}/members"}
    - {selector: kvraft.v1.GroupService.AddGroupMembers, post: "/v1/groups/{group_id}/members", body: "*"}
    - {selector: kvraft.v1.GroupService.RemoveGroupMembers, delete: "/v1/groups/{group_id}/members"}
    - {selector: kvraft.v1.GroupService.SetGroupMemberRole, patch: "/v1/groups/{group_id}/members/{user_id}", body: "*"}
    - {selector: kvraft.v1.GroupService.ListUserGroups, get: "/v1/users/{user_id}/groups"}

    # Keys for end-to-end encryption.
    - selector: kvraft.v1.PrekeyService.UploadPrekeys
      post: "/v1/users/{user_id}/devices/{device_id}/prekeys"
      body: "*"
    - {selector: kvraft.v1.PrekeyService.TakePrekeys, post: "/v1/users/{user_id}/prekeys:take", body: "*"}
    - {selector: kvraft.v1.PrekeyService.CountPrekeys, get: "/v1/users/{user_id}/prekeys"}
    - {selector: kvraft.v1.PrekeyService.GetDeviceDirectory, get: "/v1/users/{user_id}/deviceDirectory"}

    # Media files. `data` is streamed as raw bytes.
    - {selector: kvraft.v1.MediaService.UploadMedia, post: "/v1/users/{user_id}/media", body: data}
    - {selector: kvraft.v1.MediaService.ListMedia, get: "/v1/users/{user_id}/media"}
    - {selector: kvraft.v1.MediaService.GetMedia, get: "/v1/users/{user_id}/media/{media_id}"}
    - selector: kvraft.v1.MediaService.DownloadMedia
      get: "/v1/users/{user_id}/media/{media_id}/content"
      response_body: data
    - {selector: kvraft.v1.MediaService.DeleteMedia, delete: "/v1/users/{user_id}/media/{media_id}"}

    # User export, erasure and suspension, quotas, and caller identity.
    - {selector: kvraft.v1.AdminService.ExportUser, get: "/v1/users/{user_id}:export", response_body: lines}
    - {selector: kvraft.v1.AdminService.EraseUser, delete: "/v1/users/{user_id}"}
    - {selector: kvraft.v1.AdminService.GetErasure, get: "/v1/erasures/{erasure_id}"}
    - {selector: kvraft.v1.AdminService.ForceRewrite, post: "/v1/erasures:forceRewrite", body: "*"}
    - {selector: kvraft.v1.AdminService.SuspendUser, post: "/v1/users/{user_id}:suspend", body: "*"}
    - {selector: kvraft.v1.AdminService.GetUserStatus, get: "/v1/users/{user_id}/status"}
    - {selector: kvraft.v1.AdminService.LookupMessage, post: "/v1/users/{user_id}:lookupMessage", body: "*"}
    - {selector: kvraft.v1.AdminService.GetUndeliveredMessages, get: "/v1/users/{user_id}/undelivered"}
    - {selector: kvraft.v1.AdminService.GetQuotas, get: "/v1/quotas"}
    - {selector: kvraft.v1.AdminService.UpdateQuotas, patch: "/v1/quotas", body: "*"}
    - {selector: kvraft.v1.AdminService.GetLifetimePolicy, get: "/v1/lifetime-policy"}
    - {selector: kvraft.v1.AdminService.UpdateLifetimePolicy, put: "/v1/lifetime-policy", body: "*"}
    - {selector: kvraft.v1.AuthService.WhoAmI, get: "/v1/me"}
    - {selector: kvraft.v1.ClusterService.Status, get: "/v1/status"}

    # Sharding.
    - {selector: kvraft.v1.CellService.ListCells, get: "/v1/cells"}
    - {selector: kvraft.v1.CellService.GetShardMap, get: "/v1/shardMap"}
