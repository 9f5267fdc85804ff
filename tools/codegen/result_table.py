"""The types of the Python library that are generated from protos/. `result_rules` describes the entries."""

from __future__ import annotations

from tools.codegen.result_rules import Computed, Entry, Enum, Oneof, Result

HAND_WRITTEN = {
    "Alarm": "alarms.Alarm",
    "Delivery": "messaging.message.Delivery",
    "Grant": "grants.Grant",
    "GrantLeaseResponse": "leases.lease.GrantLeaseResult",
    "HistoryEntry": "messaging.history_entry.HistoryEntry",
    "Lease": "leases.lease.Lease",
    "Message": "messaging.message.Message",
    "Reactions": "messaging.reactions.Reactions",
    "ResponseHeader": "header.Header",
    "Retention": "users.retention.Retention",
    "SendMessageResponse": "messaging.message.SendResult",
}
"""The messages in generated types whose classes have behavior, and where those are in `kvraft.client`."""

MOVED = {"leases.results": "GrantLeaseResult", "messaging.results": "DeviceResult SendOutcome SendResult"}
"""The classes that a module imports because the pickles of 0.9.0 look for them there."""

WORDING = {
    r"^(Output only|Required|Optional)\. ": "",
    r"^Response header( with the revision of the (state read|write, or the current .*))?\.$": "",
    r", if `(done` is|count_only` was) set| Unset if they have none\.|, except in a `snapshot`": "",
    r"replicated time": "cluster time",
    r"is then unset": "is then None",
    r"are unset": "are empty",
    r"Unset: never": "0: never",
    r"An unset limit": "A limit that is None",
    r"\bdisappear_after`": "disappear_after_s`",
    r"\bACTION_": "",
    r"the start of the UTC day": "the UTC date",
    r"`login_time`": "login time",
    r"\bCompareAndSet compares": "`compare_and_set` compares",
    r"\bGetConversation\b": "`History.conversation`",
    r"\bGetErasure\b": "`Admin.erasure`",
    r"\bListConversations\b": "`History.conversations`",
    r"\bListDevices\b": "`Sessions.list_devices`",
    r"\bListHistory\b": "`History.messages`",
    r"\bOpenSession\b": "`Sessions.open`",
    r"\bPromoteMember\b": "`Cluster.promote_member`",
    r"\bRevokeSessions\b": "`Sessions.revoke`",
    r"call Synchronize\b": "call `History.synchronize`",
    r"has `Hello.receipt_markers`": "asks for receipt markers, as the chat SDK does",
    r" (It needs `Attach|In an update, |Empty keeps the stored ones;).*?\.(?= A |\n|$)": "",
}
"""Patterns in the comments of the protos, and their replacements in docstrings."""

MODULES: dict[str, list[Entry]] = {
    "auth_results": [
        Result("AuthRole"),
        Result("Principal", defaults_from="operations_per_second"),
        Result("Issuer", defaults_from="operations_per_second"),
        Result("Token"),
        Result(
            "WhoAmIResult", omit="can operations_per_second", optional="expire_time", defaults_from="user_id"
        ),
        Result("AuthState", "GetAuthResponse"),
    ],
    "cell_restore": [
        Result("CellLoss", "CellRestore.Loss"),
        Result(
            "CellRestore",
            computed={
                "repairs": Computed(
                    "Mapping[str, int]", "{each.kind: each.count for each in message.repairs}"
                )
            },
        ),
    ],
    "cell_results": [
        Enum("CellState"),
        Enum("MovePhase"),
        Result("CellMember"),
        Result("MoveProgress"),
        Result("ShardUsage"),
    ],
    "cluster_results": [
        Enum("Role"),
        Enum("AlarmKind", order="UNKNOWN NO_SPACE SPACE_LOW MEMBER_DOWN NO_LEADER DIVERGED CLOCK_SKEW ..."),
        Result("Member", defaults_from="standby"),
        Result("AddMemberResult", defaults_from="serve_flags"),
        Result("UpdateMemberResult"),
        Result("FinalizeUpgradeResult"),
        Result("Load"),
        Result("LogHash", "HashLogResponse", optional="state_digest"),
        Result("OwnerSize"),
        Result("LargestOwners", "ListLargestOwnersResponse", omit="progress done"),
    ],
    "grant_kinds": [
        Enum(
            "Access",
            omit="NODE",
            unknown=None,
            doc="An access level. Each level includes the lower ones.",
            docs={
                "ADMIN": "Permission to export and erase users, operate the cluster or change permissions."
            },
        ),
        Enum(
            "Resource",
            omit="NODE STREAM",
            unknown=None,
            doc="A cluster-wide resource on which access can be granted.",
            docs={
                "ALL_DATA": "All stored data. Backups require read access to it.",
                "PUSH_FEED": "The feed of offline devices and their push tokens. "
                "A push worker requires write access to it.",
            },
        ),
    ],
    "kv.results": [
        Result("DeleteResult", optional="previous"),
        Result("DeleteRangeResult"),
        Result("RangePage", "RangeResponse", omit="count"),
        Result("CountResult", "RangeResponse", omit="kvs next_page_token"),
        Result("CompareAndSetResult", optional="current"),
        Result("TouchResult", optional="kv"),
        Result("IncrementResult", optional="expire_time"),
        Result("BatchWriteResult"),
    ],
    "leases.results": [
        Result(
            "KeepAliveResult",
            "KeepAliveLeaseResponse",
            renamed={"ttl_ms": "ttl_s"},
            computed={"ttl_ms": Computed("float", "message.ttl_ms / 1000")},
            docs={"ttl_ms": "Seconds until the renewed lease expires."},
        ),
        Result("RevokeLeaseResult"),
        Result(
            "GetLeaseResult",
            computed={
                "keys": Computed("tuple[bytes, ...] | None", "tuple(message.keys)"),
                "more_keys": Computed("bool | None", "message.more_keys"),
            },
            docs={
                "keys": "The attached keys in order, limited to 10,000 keys and 3 MiB; "
                "None if not requested.",
                "more_keys": "Whether `keys` was truncated; None if keys were not requested.",
            },
        ),
        Result("LeasePage", "ListLeasesResponse", docs={"leases": "The leases, ordered by ID."}),
    ],
    "media.results": [
        Result("MediaFile", "Media", optional="expire_time", defaults_from="file_name"),
        Result("MediaResult", "GetMediaResponse", renamed={"media": "file"}),
        Result("MediaPage", "ListMediaResponse", renamed={"media": "files"}),
        Result("DeleteMediaResult"),
        Result("AdoptMediaStoreResult"),
    ],
    "messaging.change_results": [
        Enum("ChangeKind", zero="UNKNOWN", order="... GAP"),
        Result("Subscription", parameter="subscription"),
        Result("SubscriptionStatus"),
        Result("ChangeEvent", order="... erased_user_id lost_events", optional="message", parameter="event"),
        Result("SubscribeResult", "UpdateSubscriptionResponse"),
        Result("UnsubscribeResult", "DeleteSubscriptionResponse"),
        Result("SubscriptionList", "ListSubscriptionsResponse"),
        Result("AcknowledgeChangesResult"),
    ],
    "messaging.events": [
        Enum("MembershipChange"),
        Oneof(
            "MessageEvent",
            cases={
                "edited": Result("MessageEdited", omit="moderator_id"),
                "deleted": Result("MessageDeleted", defaults_from="moderator_id"),
                "reacted": Result("ReactionChanged"),
                "read": Result("MessagesRead"),
                "membership": Result(
                    "MembershipChanged", omit="title", optional="role", defaults_from="role"
                ),
                "group_update": Result(
                    "GroupUpdated",
                    defaults_from="title",
                    docs={"fields": "Names of the fields that changed, as in the gRPC API."},
                ),
                "directory_changed": Result(
                    "DirectoryChanged",
                    doc="A device of the sender has a new identity key, or was removed. "
                    "Read `Prekeys.directory` again.",
                ),
                "low_prekeys": Result("LowPrekeys"),
                "settings": Result("SettingsChanged", docs={"settings": "The new settings."}),
                "cleared": Result("ConversationCleared"),
                "synchronize": Result(
                    "SynchronizeRequired",
                    omit="deferrable",
                    defaults_from="lost_messages",
                    doc="This device has missed something, because its queue was full or entries expired. "
                    "Read the history again. If both IDs are empty, any conversation may be affected.",
                    docs={
                        "after_revision": "Pass it to `History.all_messages` as `after`. "
                        "Replace the stored entries after it."
                    },
                ),
            },
            unknown=Result(
                "UnknownEvent", doc="An event unknown to this client version. Acknowledge and ignore it."
            ),
        ),
    ],
    "messaging.history_results": [
        Result("DroppedMessages"),
        Result("Conversation", optional="last_entry", defaults_from="unavailable"),
        Result("ReadMarker"),
        Result("ConversationResult", "GetConversationResponse", defaults_from="read_markers_incomplete"),
        Result("UnreadTotal", "GetUnreadTotalResponse"),
        Result("ConversationPage", "ListConversationsResponse"),
        Result(
            "HistoryPage",
            "ListHistoryResponse",
            defaults_from="incomplete",
            docs={"entries": "The entries: oldest first if `after` was given, otherwise newest first."},
        ),
        Result(
            "GroupSummary",
            defaults_from="broadcast",
            optional="disappear_after",
            computed={
                "role": Computed(
                    "GroupRole",
                    "GroupRole.__members__.get(message.role.removeprefix('GROUP_ROLE_'), GroupRole.MEMBER)",
                )
            },
            docs={"role": "The user's role."},
            parameter="group",
        ),
        Result(
            "ConversationChange",
            omit="unchanged_through_revision",
            optional="conversation group",
            parameter="change",
        ),
        Result(
            "SynchronizeResult",
            omit="snapshot watching advanced",
            docs={
                "reload": "Whether to discard all conversations and list them again before using `cursor`."
            },
        ),
        Result("MarkReadResult"),
        Result("ClearConversationResult"),
    ],
    "messaging.message_parts": [
        Enum(
            "ContentType",
            unknown="OPAQUE",
            docs={"OPAQUE": "Application-defined content, or a type unknown to this client version."},
        ),
        Result("Media", "MediaRef", defaults_from="size_bytes", kw_only=True, is_sent=True, parameter="ref"),
        Result("Unread"),
        Enum(
            "SendOutcome",
            zero="NOT_TOLD",
            docs={"NOT_TOLD": "Withheld so that senders cannot detect blocks. Set `for_service` to get it."},
        ),
        Result("DeviceResult", "DeviceResult"),
    ],
    "messaging.push_results": [
        Enum("PushTokenKind", unknown="ALERT"),
        Enum("PushState"),
        Result(
            "PushAlert",
            "PushEntry.Alert",
            doc="A conversation's newest unread message since the last notification, without its content.",
            defaults_from="message_id",
            compare_defaults=False,
        ),
        Result(
            "LostPushToken",
            "ListPushTokensResponse.LostToken",
            renamed={"reason": "taken_over"},
            computed={"reason": Computed("bool", "message.reason == push_pb2.PUSH_TOKEN_LOSS_TAKEN_OVER")},
            docs={
                "reason": "Whether another device registered the token. Otherwise the provider rejected it."
            },
            parameter="lost",
        ),
        Result("SetPushTokenResult"),
        Result("DeletePushTokenResult"),
        Result("AcknowledgePushResult", "AcknowledgePushEntriesResponse"),
    ],
    "messaging.reaction_results": [
        Result("ReactionCount", "Reactions.Count"),
        Result("Reaction"),
        Result(
            "ReactionPage", "ListReactionsResponse", docs={"reactions": "The reactions, ordered by user ID."}
        ),
    ],
    "messaging.results": [
        Result("EditMessageResult"),
        Result("DeleteMessageResult"),
        Result("PullResult", "PullMessagesResponse"),
        Result("AcknowledgeResult", "AcknowledgeMessagesResponse", omit="lost_seqs"),
        Result("Queue", defaults_from="skipped", parameter="queue"),
        Result("QueueResult", "GetQueueResponse"),
        Result("QueuePage", "ListQueuesResponse", defaults_from="unavailable_cell_ids"),
        Result("PurgeQueueResult"),
        Result("DeadLetter", parameter="letter"),
        Result("DeadLetterPage", "ListDeadLettersResponse"),
        Result("RedriveResult", "RedriveDeadLettersResponse"),
        Result("DeleteDeadLettersResult"),
    ],
    "results": [
        Result("KeyValue", optional="expire_time", defaults_from="lease_id"),
        Result("PutResult", optional="previous"),
        Result(
            "GetResult", optional="kv", docs={"kv": "The key-value pair, or None if the key does not exist."}
        ),
    ],
    "status_results": [
        Result(
            "Status",
            "StatusResponse",
            doc="The status of a node and its view of the cluster.",
            omit="advisory_alarms",
            order="header version cluster_name role commit_index applied_index first_log_index "
            "last_log_index state_digest flushed_index state_bytes state_file_bytes history_bytes ...",
            optional="compacted_bytes load auth_enabled",
            defaults_from="state_file_bytes",
            computed={
                "alarms": Computed(
                    "tuple[Alarm, ...]",
                    "(*map(Alarm.of, message.alarms), "
                    "*(Alarm.of(each, advisory=True) for each in message.advisory_alarms))",
                )
            },
            docs={"compacted_bytes": "Bytes copied so far by a running state compaction; otherwise None."},
            kw_only=True,
        ),
    ],
    "users.admin_results": [
        Result("EraseUserResult", omit="revoke_time"),
        Result("SuspendUserResult"),
        Result("Finding", "CheckStateResponse.Finding"),
        Result("CheckProgress", "CheckStateResponse", doc="A progress report from a consistency check."),
        Enum("AuditAction", "AuditEntry.Action", order="... UNKNOWN"),
        Result(
            "AuditEntry",
            defaults_from="principal",
            computed={
                "sha256": Computed("bytes", "sha256(message.SerializeToString(deterministic=True)).digest()")
            },
            docs={"sha256": "Hash of this entry."},
        ),
        Result("AuditPage", "ListAuditEntriesResponse"),
    ],
    "users.contact_results": [
        Result("Contact", optional="mute_until"),
        Enum("BlockScope", unknown=None),
        Result("BlockedUser", optional="widen_time", defaults_from="widen_time", compare_defaults=False),
        Result("UpdateContactResult"),
        Result("UpdateContactsResult", "BatchUpdateContactsResponse"),
        Result("UploadContactsResult"),
        Result("FindUsersResult"),
        Result("GetContactResult"),
        Result("DeleteContactResult"),
        Result(
            "ContactPage",
            "ListContactsResponse",
            omit="deleted_ids sync_revision",
            docs={"contacts": "Contacts on this page, ordered by ID."},
        ),
        Result("BlockResult", "BlockUserResponse"),
        Result("UnblockResult", "UnblockUserResponse"),
        Result("BlockedPage", "ListBlockedUsersResponse", renamed={"blocked_users": "blocked"}),
    ],
    "users.conversation_settings": [
        Result("ConversationSettings", optional="mute_until disappear_after", defaults_from="mute_until"),
        Result("ConversationSettingsResult", "UpdateConversationSettingsResponse"),
        Result("ConversationSettingsItem", "ListConversationSettingsResponse.Item"),
        Result("ConversationSettingsPage", "ListConversationSettingsResponse"),
    ],
    "users.group_results": [
        Enum("GroupRole", unknown=None),
        Result("Group", optional="disappear_after", defaults_from="membership_events"),
        Result("GroupMember"),
        Result("UserGroup", "ListUserGroupsResponse.UserGroup", defaults_from="unavailable"),
        Result("PendingPost"),
        Result(
            "GroupResult",
            "GetGroupResponse",
            defaults_from="pending_posts",
            docs={"group": "The current state of the group."},
        ),
        Result("DeleteGroupResult"),
        Result("AddMembersResult", "AddGroupMembersResponse"),
        Result("RemoveMembersResult", "RemoveGroupMembersResponse"),
        Result("SetRoleResult", "SetGroupMemberRoleResponse"),
        Result("MemberPage", "ListGroupMembersResponse"),
        Result("UserGroupPage", "ListUserGroupsResponse"),
    ],
    "users.policy": [
        Enum("LifetimePolicy", unknown="STANDARD"),
        Result("LifetimePolicyResult", "GetLifetimePolicyResponse"),
        Result("LifetimePolicyPreview", "PreviewLifetimePolicyResponse", omit="header next_page_token"),
    ],
    "users.prekey_results": [
        Result("Prekey"),
        Result("PrekeyCount"),
        Result("PrekeyConflict"),
        Result("UploadPrekeysResult"),
        Result("TakenPrekey"),
        Result("PrekeyBundle", optional="signed_prekey"),
        Result("TakePrekeysResult"),
        Result("DevicePrekeys"),
        Result("PrekeyCountsResult", "CountPrekeysResponse"),
        Result("DirectoryEntry"),
        Result(
            "DeviceDirectory",
            "GetDeviceDirectoryResponse",
            omit="next_page_token",
            docs={
                "devices": "The devices that have an identity key, by user ID and then by registration.",
                "version": "Pass it as `directory_version` to `send` and `edit`.",
            },
        ),
    ],
    "users.quotas": [
        Result("Quotas"),
        Result("QuotasResult", "GetQuotasResponse", defaults_from="evict_reactions"),
        Result("UpdateQuotasResult", defaults_from="evict_reactions"),
        Result(
            "UserStatus",
            "GetUserStatusResponse",
            optional="suspension_end_time",
            defaults_from="daily_bytes",
            parameter="response",
        ),
    ],
    "users.session_results": [
        Enum("OpenMode", unknown=None, docs={"FAIL_IF_OPEN": "Raise AlreadyExists (SESSION_OPEN)."}),
        Result(
            "Device",
            omit="login_time",
            optional="revoke_time last_seen_time",
            defaults_from="last_seen_time",
            compare_defaults=False,
        ),
        Result("Session"),
        Result("RegisterDeviceResult"),
        Result("DeviceList", "ListDevicesResponse", optional="revoke_time"),
        Result("RemoveDeviceResult", defaults_from="login_unknown"),
        Result("OpenSessionResult"),
        Result("CloseSessionResult"),
        Result("RevokeSessionsResult", defaults_from="login_unknown"),
        Result("GetSessionResult"),
        Result("SessionPage", "ListSessionsResponse", defaults_from="unavailable_cell_ids"),
        Result(
            "Presence",
            "GetPresenceResponse.Presence",
            optional="last_seen_day",
            defaults_from="unavailable",
            computed={"last_seen_day": Computed("date", "message.last_seen_day.ToDatetime(UTC).date()")},
        ),
        Result("PresenceResult", "GetPresenceResponse"),
        Enum("SessionEventKind", "SessionEvent.Kind", upper_case=True),
        Result("SessionEvent"),
    ],
    "users.settings_results": [
        Enum("PresenceVisibility", zero="EVERYONE", order="... UNKNOWN"),
        Result("UserSettings"),
        Result("SettingsResult", "GetUserSettingsResponse"),
    ],
}
"""The entries of each module of `kvraft.client`. Creating a class is slow, so each service has a module."""
