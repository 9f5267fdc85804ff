from kvraft.v1 import admin_pb2 as _admin_pb2
from kvraft.v1 import auth_pb2 as _auth_pb2
from kvraft.v1 import common_pb2 as _common_pb2
from kvraft.v1 import contact_pb2 as _contact_pb2
from kvraft.v1 import group_pb2 as _group_pb2
from kvraft.v1 import message_pb2 as _message_pb2
from kvraft.v1 import operation_pb2 as _operation_pb2
from kvraft.v1 import prekey_pb2 as _prekey_pb2
from kvraft.v1 import session_pb2 as _session_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class UserDataCommand(_message.Message):
    __slots__ = ("register_device", "remove_device", "open_session", "close_session", "revoke_sessions", "upload_prekeys", "take_prekeys", "connect_device", "renew_gateway_lease", "set_reachability", "update_contact", "batch_update_contacts", "delete_contact", "block_user", "unblock_user", "change_contacts", "create_group", "update_group", "delete_group", "add_group_members", "remove_group_members", "set_group_member_role", "send_message", "acknowledge_messages", "purge_queue", "redrive_dead_letters", "delete_dead_letters", "fail_delivery", "lease_messages", "erase_user", "record_export", "record_operation", "suspend_user", "update_quotas", "update_lifetime_policy", "force_rewrite", "update_role", "delete_role", "update_principal", "delete_principal", "create_token", "delete_token", "enable_auth", "disable_auth", "update_issuer", "delete_issuer", "update_user_settings", "edit_message", "delete_message", "mark_read", "set_push_token", "delete_push_token", "lease_push_entries", "acknowledge_push_entries", "update_conversation_settings", "clear_conversation", "set_reaction", "import_history", "import_group", "delete_media", "reserve_media", "update_upload", "bind_media_store", "forget_media", "update_subscription", "delete_subscription", "lease_changes", "acknowledge_changes")
    REGISTER_DEVICE_FIELD_NUMBER: _ClassVar[int]
    REMOVE_DEVICE_FIELD_NUMBER: _ClassVar[int]
    OPEN_SESSION_FIELD_NUMBER: _ClassVar[int]
    CLOSE_SESSION_FIELD_NUMBER: _ClassVar[int]
    REVOKE_SESSIONS_FIELD_NUMBER: _ClassVar[int]
    UPLOAD_PREKEYS_FIELD_NUMBER: _ClassVar[int]
    TAKE_PREKEYS_FIELD_NUMBER: _ClassVar[int]
    CONNECT_DEVICE_FIELD_NUMBER: _ClassVar[int]
    RENEW_GATEWAY_LEASE_FIELD_NUMBER: _ClassVar[int]
    SET_REACHABILITY_FIELD_NUMBER: _ClassVar[int]
    UPDATE_CONTACT_FIELD_NUMBER: _ClassVar[int]
    BATCH_UPDATE_CONTACTS_FIELD_NUMBER: _ClassVar[int]
    DELETE_CONTACT_FIELD_NUMBER: _ClassVar[int]
    BLOCK_USER_FIELD_NUMBER: _ClassVar[int]
    UNBLOCK_USER_FIELD_NUMBER: _ClassVar[int]
    CHANGE_CONTACTS_FIELD_NUMBER: _ClassVar[int]
    CREATE_GROUP_FIELD_NUMBER: _ClassVar[int]
    UPDATE_GROUP_FIELD_NUMBER: _ClassVar[int]
    DELETE_GROUP_FIELD_NUMBER: _ClassVar[int]
    ADD_GROUP_MEMBERS_FIELD_NUMBER: _ClassVar[int]
    REMOVE_GROUP_MEMBERS_FIELD_NUMBER: _ClassVar[int]
    SET_GROUP_MEMBER_ROLE_FIELD_NUMBER: _ClassVar[int]
    SEND_MESSAGE_FIELD_NUMBER: _ClassVar[int]
    ACKNOWLEDGE_MESSAGES_FIELD_NUMBER: _ClassVar[int]
    PURGE_QUEUE_FIELD_NUMBER: _ClassVar[int]
    REDRIVE_DEAD_LETTERS_FIELD_NUMBER: _ClassVar[int]
    DELETE_DEAD_LETTERS_FIELD_NUMBER: _ClassVar[int]
    FAIL_DELIVERY_FIELD_NUMBER: _ClassVar[int]
    LEASE_MESSAGES_FIELD_NUMBER: _ClassVar[int]
    ERASE_USER_FIELD_NUMBER: _ClassVar[int]
    RECORD_EXPORT_FIELD_NUMBER: _ClassVar[int]
    RECORD_OPERATION_FIELD_NUMBER: _ClassVar[int]
    SUSPEND_USER_FIELD_NUMBER: _ClassVar[int]
    UPDATE_QUOTAS_FIELD_NUMBER: _ClassVar[int]
    UPDATE_LIFETIME_POLICY_FIELD_NUMBER: _ClassVar[int]
    FORCE_REWRITE_FIELD_NUMBER: _ClassVar[int]
    UPDATE_ROLE_FIELD_NUMBER: _ClassVar[int]
    DELETE_ROLE_FIELD_NUMBER: _ClassVar[int]
    UPDATE_PRINCIPAL_FIELD_NUMBER: _ClassVar[int]
    DELETE_PRINCIPAL_FIELD_NUMBER: _ClassVar[int]
    CREATE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    DELETE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    ENABLE_AUTH_FIELD_NUMBER: _ClassVar[int]
    DISABLE_AUTH_FIELD_NUMBER: _ClassVar[int]
    UPDATE_ISSUER_FIELD_NUMBER: _ClassVar[int]
    DELETE_ISSUER_FIELD_NUMBER: _ClassVar[int]
    UPDATE_USER_SETTINGS_FIELD_NUMBER: _ClassVar[int]
    EDIT_MESSAGE_FIELD_NUMBER: _ClassVar[int]
    DELETE_MESSAGE_FIELD_NUMBER: _ClassVar[int]
    MARK_READ_FIELD_NUMBER: _ClassVar[int]
    SET_PUSH_TOKEN_FIELD_NUMBER: _ClassVar[int]
    DELETE_PUSH_TOKEN_FIELD_NUMBER: _ClassVar[int]
    LEASE_PUSH_ENTRIES_FIELD_NUMBER: _ClassVar[int]
    ACKNOWLEDGE_PUSH_ENTRIES_FIELD_NUMBER: _ClassVar[int]
    UPDATE_CONVERSATION_SETTINGS_FIELD_NUMBER: _ClassVar[int]
    CLEAR_CONVERSATION_FIELD_NUMBER: _ClassVar[int]
    SET_REACTION_FIELD_NUMBER: _ClassVar[int]
    IMPORT_HISTORY_FIELD_NUMBER: _ClassVar[int]
    IMPORT_GROUP_FIELD_NUMBER: _ClassVar[int]
    DELETE_MEDIA_FIELD_NUMBER: _ClassVar[int]
    RESERVE_MEDIA_FIELD_NUMBER: _ClassVar[int]
    UPDATE_UPLOAD_FIELD_NUMBER: _ClassVar[int]
    BIND_MEDIA_STORE_FIELD_NUMBER: _ClassVar[int]
    FORGET_MEDIA_FIELD_NUMBER: _ClassVar[int]
    UPDATE_SUBSCRIPTION_FIELD_NUMBER: _ClassVar[int]
    DELETE_SUBSCRIPTION_FIELD_NUMBER: _ClassVar[int]
    LEASE_CHANGES_FIELD_NUMBER: _ClassVar[int]
    ACKNOWLEDGE_CHANGES_FIELD_NUMBER: _ClassVar[int]
    register_device: _session_pb2.RegisterDeviceRequest
    remove_device: _session_pb2.RemoveDeviceRequest
    open_session: _session_pb2.OpenSessionRequest
    close_session: _session_pb2.CloseSessionRequest
    revoke_sessions: _session_pb2.RevokeSessionsRequest
    upload_prekeys: _prekey_pb2.UploadPrekeysRequest
    take_prekeys: _prekey_pb2.TakePrekeysRequest
    connect_device: ConnectDeviceCommand
    renew_gateway_lease: RenewGatewayLeaseCommand
    set_reachability: SetReachabilityCommand
    update_contact: _contact_pb2.UpdateContactRequest
    batch_update_contacts: _contact_pb2.BatchUpdateContactsRequest
    delete_contact: _contact_pb2.DeleteContactRequest
    block_user: _contact_pb2.BlockUserRequest
    unblock_user: _contact_pb2.UnblockUserRequest
    change_contacts: ChangeContactsCommand
    create_group: _group_pb2.CreateGroupRequest
    update_group: _group_pb2.UpdateGroupRequest
    delete_group: _group_pb2.DeleteGroupRequest
    add_group_members: _group_pb2.AddGroupMembersRequest
    remove_group_members: _group_pb2.RemoveGroupMembersRequest
    set_group_member_role: _group_pb2.SetGroupMemberRoleRequest
    send_message: _message_pb2.SendMessageRequest
    acknowledge_messages: _message_pb2.AcknowledgeMessagesRequest
    purge_queue: _message_pb2.PurgeQueueRequest
    redrive_dead_letters: _message_pb2.RedriveDeadLettersRequest
    delete_dead_letters: _message_pb2.DeleteDeadLettersRequest
    fail_delivery: FailDeliveryCommand
    lease_messages: _message_pb2.LeaseMessagesCommand
    erase_user: _admin_pb2.EraseUserRequest
    record_export: RecordExportCommand
    record_operation: RecordOperationCommand
    suspend_user: _admin_pb2.SuspendUserRequest
    update_quotas: _admin_pb2.UpdateQuotasRequest
    update_lifetime_policy: _admin_pb2.UpdateLifetimePolicyRequest
    force_rewrite: ForceRewriteCommand
    update_role: _auth_pb2.UpdateRoleRequest
    delete_role: _auth_pb2.DeleteRoleRequest
    update_principal: _auth_pb2.UpdatePrincipalRequest
    delete_principal: _auth_pb2.DeletePrincipalRequest
    create_token: _auth_pb2.CreateTokenRequest
    delete_token: _auth_pb2.DeleteTokenRequest
    enable_auth: _auth_pb2.EnableAuthRequest
    disable_auth: _auth_pb2.DisableAuthRequest
    update_issuer: _auth_pb2.UpdateIssuerRequest
    delete_issuer: _auth_pb2.DeleteIssuerRequest
    update_user_settings: _common_pb2.UpdateUserSettingsRequest
    edit_message: _message_pb2.EditMessageRequest
    delete_message: _message_pb2.DeleteMessageRequest
    mark_read: _message_pb2.MarkReadRequest
    set_push_token: _message_pb2.SetPushTokenRequest
    delete_push_token: _message_pb2.DeletePushTokenRequest
    lease_push_entries: _message_pb2.LeasePushEntriesRequest
    acknowledge_push_entries: _message_pb2.AcknowledgePushEntriesRequest
    update_conversation_settings: _message_pb2.UpdateConversationSettingsRequest
    clear_conversation: _message_pb2.ClearConversationRequest
    set_reaction: _message_pb2.SetReactionRequest
    import_history: _message_pb2.ImportHistoryRequest
    import_group: _group_pb2.ImportGroupRequest
    delete_media: _message_pb2.DeleteMediaRequest
    reserve_media: _message_pb2.ReserveMediaCommand
    update_upload: _message_pb2.UpdateUploadCommand
    bind_media_store: _message_pb2.BindMediaStoreCommand
    forget_media: _message_pb2.ForgetMediaCommand
    update_subscription: _message_pb2.UpdateSubscriptionCommand
    delete_subscription: _message_pb2.DeleteSubscriptionCommand
    lease_changes: _message_pb2.LeaseChangesCommand
    acknowledge_changes: _message_pb2.AcknowledgeChangesRequest
    def __init__(self, register_device: _Optional[_Union[_session_pb2.RegisterDeviceRequest, _Mapping]] = ..., remove_device: _Optional[_Union[_session_pb2.RemoveDeviceRequest, _Mapping]] = ..., open_session: _Optional[_Union[_session_pb2.OpenSessionRequest, _Mapping]] = ..., close_session: _Optional[_Union[_session_pb2.CloseSessionRequest, _Mapping]] = ..., revoke_sessions: _Optional[_Union[_session_pb2.RevokeSessionsRequest, _Mapping]] = ..., upload_prekeys: _Optional[_Union[_prekey_pb2.UploadPrekeysRequest, _Mapping]] = ..., take_prekeys: _Optional[_Union[_prekey_pb2.TakePrekeysRequest, _Mapping]] = ..., connect_device: _Optional[_Union[ConnectDeviceCommand, _Mapping]] = ..., renew_gateway_lease: _Optional[_Union[RenewGatewayLeaseCommand, _Mapping]] = ..., set_reachability: _Optional[_Union[SetReachabilityCommand, _Mapping]] = ..., update_contact: _Optional[_Union[_contact_pb2.UpdateContactRequest, _Mapping]] = ..., batch_update_contacts: _Optional[_Union[_contact_pb2.BatchUpdateContactsRequest, _Mapping]] = ..., delete_contact: _Optional[_Union[_contact_pb2.DeleteContactRequest, _Mapping]] = ..., block_user: _Optional[_Union[_contact_pb2.BlockUserRequest, _Mapping]] = ..., unblock_user: _Optional[_Union[_contact_pb2.UnblockUserRequest, _Mapping]] = ..., change_contacts: _Optional[_Union[ChangeContactsCommand, _Mapping]] = ..., create_group: _Optional[_Union[_group_pb2.CreateGroupRequest, _Mapping]] = ..., update_group: _Optional[_Union[_group_pb2.UpdateGroupRequest, _Mapping]] = ..., delete_group: _Optional[_Union[_group_pb2.DeleteGroupRequest, _Mapping]] = ..., add_group_members: _Optional[_Union[_group_pb2.AddGroupMembersRequest, _Mapping]] = ..., remove_group_members: _Optional[_Union[_group_pb2.RemoveGroupMembersRequest, _Mapping]] = ..., set_group_member_role: _Optional[_Union[_group_pb2.SetGroupMemberRoleRequest, _Mapping]] = ..., send_message: _Optional[_Union[_message_pb2.SendMessageRequest, _Mapping]] = ..., acknowledge_messages: _Optional[_Union[_message_pb2.AcknowledgeMessagesRequest, _Mapping]] = ..., purge_queue: _Optional[_Union[_message_pb2.PurgeQueueRequest, _Mapping]] = ..., redrive_dead_letters: _Optional[_Union[_message_pb2.RedriveDeadLettersRequest, _Mapping]] = ..., delete_dead_letters: _Optional[_Union[_message_pb2.DeleteDeadLettersRequest, _Mapping]] = ..., fail_delivery: _Optional[_Union[FailDeliveryCommand, _Mapping]] = ..., lease_messages: _Optional[_Union[_message_pb2.LeaseMessagesCommand, _Mapping]] = ..., erase_user: _Optional[_Union[_admin_pb2.EraseUserRequest, _Mapping]] = ..., record_export: _Optional[_Union[RecordExportCommand, _Mapping]] = ..., record_operation: _Optional[_Union[RecordOperationCommand, _Mapping]] = ..., suspend_user: _Optional[_Union[_admin_pb2.SuspendUserRequest, _Mapping]] = ..., update_quotas: _Optional[_Union[_admin_pb2.UpdateQuotasRequest, _Mapping]] = ..., update_lifetime_policy: _Optional[_Union[_admin_pb2.UpdateLifetimePolicyRequest, _Mapping]] = ..., force_rewrite: _Optional[_Union[ForceRewriteCommand, _Mapping]] = ..., update_role: _Optional[_Union[_auth_pb2.UpdateRoleRequest, _Mapping]] = ..., delete_role: _Optional[_Union[_auth_pb2.DeleteRoleRequest, _Mapping]] = ..., update_principal: _Optional[_Union[_auth_pb2.UpdatePrincipalRequest, _Mapping]] = ..., delete_principal: _Optional[_Union[_auth_pb2.DeletePrincipalRequest, _Mapping]] = ..., create_token: _Optional[_Union[_auth_pb2.CreateTokenRequest, _Mapping]] = ..., delete_token: _Optional[_Union[_auth_pb2.DeleteTokenRequest, _Mapping]] = ..., enable_auth: _Optional[_Union[_auth_pb2.EnableAuthRequest, _Mapping]] = ..., disable_auth: _Optional[_Union[_auth_pb2.DisableAuthRequest, _Mapping]] = ..., update_issuer: _Optional[_Union[_auth_pb2.UpdateIssuerRequest, _Mapping]] = ..., delete_issuer: _Optional[_Union[_auth_pb2.DeleteIssuerRequest, _Mapping]] = ..., update_user_settings: _Optional[_Union[_common_pb2.UpdateUserSettingsRequest, _Mapping]] = ..., edit_message: _Optional[_Union[_message_pb2.EditMessageRequest, _Mapping]] = ..., delete_message: _Optional[_Union[_message_pb2.DeleteMessageRequest, _Mapping]] = ..., mark_read: _Optional[_Union[_message_pb2.MarkReadRequest, _Mapping]] = ..., set_push_token: _Optional[_Union[_message_pb2.SetPushTokenRequest, _Mapping]] = ..., delete_push_token: _Optional[_Union[_message_pb2.DeletePushTokenRequest, _Mapping]] = ..., lease_push_entries: _Optional[_Union[_message_pb2.LeasePushEntriesRequest, _Mapping]] = ..., acknowledge_push_entries: _Optional[_Union[_message_pb2.AcknowledgePushEntriesRequest, _Mapping]] = ..., update_conversation_settings: _Optional[_Union[_message_pb2.UpdateConversationSettingsRequest, _Mapping]] = ..., clear_conversation: _Optional[_Union[_message_pb2.ClearConversationRequest, _Mapping]] = ..., set_reaction: _Optional[_Union[_message_pb2.SetReactionRequest, _Mapping]] = ..., import_history: _Optional[_Union[_message_pb2.ImportHistoryRequest, _Mapping]] = ..., import_group: _Optional[_Union[_group_pb2.ImportGroupRequest, _Mapping]] = ..., delete_media: _Optional[_Union[_message_pb2.DeleteMediaRequest, _Mapping]] = ..., reserve_media: _Optional[_Union[_message_pb2.ReserveMediaCommand, _Mapping]] = ..., update_upload: _Optional[_Union[_message_pb2.UpdateUploadCommand, _Mapping]] = ..., bind_media_store: _Optional[_Union[_message_pb2.BindMediaStoreCommand, _Mapping]] = ..., forget_media: _Optional[_Union[_message_pb2.ForgetMediaCommand, _Mapping]] = ..., update_subscription: _Optional[_Union[_message_pb2.UpdateSubscriptionCommand, _Mapping]] = ..., delete_subscription: _Optional[_Union[_message_pb2.DeleteSubscriptionCommand, _Mapping]] = ..., lease_changes: _Optional[_Union[_message_pb2.LeaseChangesCommand, _Mapping]] = ..., acknowledge_changes: _Optional[_Union[_message_pb2.AcknowledgeChangesRequest, _Mapping]] = ...) -> None: ...

class ConnectDeviceCommand(_message.Message):
    __slots__ = ("user_id", "device_id", "label", "info", "lease_id", "gateway_address", "may_register", "take_over", "continued_epoch", "ephemeral_read_receipts", "previous_epoch", "may_replace", "is_unreachable", "receipt_markers", "receipt_times", "login_time_ms", "unless_removed_since_ms", "registration_id")
    USER_ID_FIELD_NUMBER: _ClassVar[int]
    DEVICE_ID_FIELD_NUMBER: _ClassVar[int]
    LABEL_FIELD_NUMBER: _ClassVar[int]
    INFO_FIELD_NUMBER: _ClassVar[int]
    LEASE_ID_FIELD_NUMBER: _ClassVar[int]
    GATEWAY_ADDRESS_FIELD_NUMBER: _ClassVar[int]
    MAY_REGISTER_FIELD_NUMBER: _ClassVar[int]
    TAKE_OVER_FIELD_NUMBER: _ClassVar[int]
    CONTINUED_EPOCH_FIELD_NUMBER: _ClassVar[int]
    EPHEMERAL_READ_RECEIPTS_FIELD_NUMBER: _ClassVar[int]
    PREVIOUS_EPOCH_FIELD_NUMBER: _ClassVar[int]
    MAY_REPLACE_FIELD_NUMBER: _ClassVar[int]
    IS_UNREACHABLE_FIELD_NUMBER: _ClassVar[int]
    RECEIPT_MARKERS_FIELD_NUMBER: _ClassVar[int]
    RECEIPT_TIMES_FIELD_NUMBER: _ClassVar[int]
    LOGIN_TIME_MS_FIELD_NUMBER: _ClassVar[int]
    UNLESS_REMOVED_SINCE_MS_FIELD_NUMBER: _ClassVar[int]
    REGISTRATION_ID_FIELD_NUMBER: _ClassVar[int]
    user_id: str
    device_id: str
    label: str
    info: bytes
    lease_id: int
    gateway_address: str
    may_register: bool
    take_over: bool
    continued_epoch: int
    ephemeral_read_receipts: bool
    previous_epoch: int
    may_replace: bool
    is_unreachable: bool
    receipt_markers: bool
    receipt_times: bool
    login_time_ms: int
    unless_removed_since_ms: int
    registration_id: int
    def __init__(self, user_id: _Optional[str] = ..., device_id: _Optional[str] = ..., label: _Optional[str] = ..., info: _Optional[bytes] = ..., lease_id: _Optional[int] = ..., gateway_address: _Optional[str] = ..., may_register: _Optional[bool] = ..., take_over: _Optional[bool] = ..., continued_epoch: _Optional[int] = ..., ephemeral_read_receipts: _Optional[bool] = ..., previous_epoch: _Optional[int] = ..., may_replace: _Optional[bool] = ..., is_unreachable: _Optional[bool] = ..., receipt_markers: _Optional[bool] = ..., receipt_times: _Optional[bool] = ..., login_time_ms: _Optional[int] = ..., unless_removed_since_ms: _Optional[int] = ..., registration_id: _Optional[int] = ...) -> None: ...

class SetReachabilityCommand(_message.Message):
    __slots__ = ("user_id", "device_id", "epoch", "is_unreachable")
    USER_ID_FIELD_NUMBER: _ClassVar[int]
    DEVICE_ID_FIELD_NUMBER: _ClassVar[int]
    EPOCH_FIELD_NUMBER: _ClassVar[int]
    IS_UNREACHABLE_FIELD_NUMBER: _ClassVar[int]
    user_id: str
    device_id: str
    epoch: int
    is_unreachable: bool
    def __init__(self, user_id: _Optional[str] = ..., device_id: _Optional[str] = ..., epoch: _Optional[int] = ..., is_unreachable: _Optional[bool] = ...) -> None: ...

class RenewGatewayLeaseCommand(_message.Message):
    __slots__ = ("lease_id",)
    LEASE_ID_FIELD_NUMBER: _ClassVar[int]
    lease_id: int
    def __init__(self, lease_id: _Optional[int] = ...) -> None: ...

class FailDeliveryCommand(_message.Message):
    __slots__ = ("user_id", "device_id", "seq", "reason")
    USER_ID_FIELD_NUMBER: _ClassVar[int]
    DEVICE_ID_FIELD_NUMBER: _ClassVar[int]
    SEQ_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    user_id: str
    device_id: str
    seq: int
    reason: str
    def __init__(self, user_id: _Optional[str] = ..., device_id: _Optional[str] = ..., seq: _Optional[int] = ..., reason: _Optional[str] = ...) -> None: ...

class ChangeContactsCommand(_message.Message):
    __slots__ = ("user_id", "updates", "removed_ids", "upload_digest", "request_id")
    USER_ID_FIELD_NUMBER: _ClassVar[int]
    UPDATES_FIELD_NUMBER: _ClassVar[int]
    REMOVED_IDS_FIELD_NUMBER: _ClassVar[int]
    UPLOAD_DIGEST_FIELD_NUMBER: _ClassVar[int]
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    user_id: str
    updates: _containers.RepeatedCompositeFieldContainer[_contact_pb2.ContactUpdate]
    removed_ids: _containers.RepeatedScalarFieldContainer[str]
    upload_digest: bytes
    request_id: _common_pb2.RequestId
    def __init__(self, user_id: _Optional[str] = ..., updates: _Optional[_Iterable[_Union[_contact_pb2.ContactUpdate, _Mapping]]] = ..., removed_ids: _Optional[_Iterable[str]] = ..., upload_digest: _Optional[bytes] = ..., request_id: _Optional[_Union[_common_pb2.RequestId, _Mapping]] = ...) -> None: ...

class RecordExportCommand(_message.Message):
    __slots__ = ("user_id", "note", "is_lookup")
    USER_ID_FIELD_NUMBER: _ClassVar[int]
    NOTE_FIELD_NUMBER: _ClassVar[int]
    IS_LOOKUP_FIELD_NUMBER: _ClassVar[int]
    user_id: str
    note: str
    is_lookup: bool
    def __init__(self, user_id: _Optional[str] = ..., note: _Optional[str] = ..., is_lookup: _Optional[bool] = ...) -> None: ...

class RecordOperationCommand(_message.Message):
    __slots__ = ("subject",)
    SUBJECT_FIELD_NUMBER: _ClassVar[int]
    subject: str
    def __init__(self, subject: _Optional[str] = ...) -> None: ...

class ForceRewriteCommand(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class UserDataResponse(_message.Message):
    __slots__ = ("register_device", "remove_device", "open_session", "close_session", "revoke_sessions", "upload_prekeys", "take_prekeys", "connect_device", "renew_gateway_lease", "set_reachability", "update_contact", "batch_update_contacts", "delete_contact", "block_user", "unblock_user", "change_contacts", "create_group", "update_group", "delete_group", "add_group_members", "remove_group_members", "set_group_member_role", "send_message", "acknowledge_messages", "purge_queue", "redrive_dead_letters", "delete_dead_letters", "fail_delivery", "lease_messages", "erase_user", "record_export", "record_operation", "suspend_user", "update_quotas", "update_lifetime_policy", "force_rewrite", "update_role", "delete_role", "update_principal", "delete_principal", "create_token", "delete_token", "enable_auth", "disable_auth", "update_issuer", "delete_issuer", "update_user_settings", "edit_message", "delete_message", "mark_read", "set_push_token", "delete_push_token", "lease_push_entries", "acknowledge_push_entries", "update_conversation_settings", "clear_conversation", "set_reaction", "import_history", "import_group", "delete_media", "reserve_media", "update_upload", "bind_media_store", "forget_media", "update_subscription", "delete_subscription", "lease_changes", "acknowledge_changes")
    REGISTER_DEVICE_FIELD_NUMBER: _ClassVar[int]
    REMOVE_DEVICE_FIELD_NUMBER: _ClassVar[int]
    OPEN_SESSION_FIELD_NUMBER: _ClassVar[int]
    CLOSE_SESSION_FIELD_NUMBER: _ClassVar[int]
    REVOKE_SESSIONS_FIELD_NUMBER: _ClassVar[int]
    UPLOAD_PREKEYS_FIELD_NUMBER: _ClassVar[int]
    TAKE_PREKEYS_FIELD_NUMBER: _ClassVar[int]
    CONNECT_DEVICE_FIELD_NUMBER: _ClassVar[int]
    RENEW_GATEWAY_LEASE_FIELD_NUMBER: _ClassVar[int]
    SET_REACHABILITY_FIELD_NUMBER: _ClassVar[int]
    UPDATE_CONTACT_FIELD_NUMBER: _ClassVar[int]
    BATCH_UPDATE_CONTACTS_FIELD_NUMBER: _ClassVar[int]
    DELETE_CONTACT_FIELD_NUMBER: _ClassVar[int]
    BLOCK_USER_FIELD_NUMBER: _ClassVar[int]
    UNBLOCK_USER_FIELD_NUMBER: _ClassVar[int]
    CHANGE_CONTACTS_FIELD_NUMBER: _ClassVar[int]
    CREATE_GROUP_FIELD_NUMBER: _ClassVar[int]
    UPDATE_GROUP_FIELD_NUMBER: _ClassVar[int]
    DELETE_GROUP_FIELD_NUMBER: _ClassVar[int]
    ADD_GROUP_MEMBERS_FIELD_NUMBER: _ClassVar[int]
    REMOVE_GROUP_MEMBERS_FIELD_NUMBER: _ClassVar[int]
    SET_GROUP_MEMBER_ROLE_FIELD_NUMBER: _ClassVar[int]
    SEND_MESSAGE_FIELD_NUMBER: _ClassVar[int]
    ACKNOWLEDGE_MESSAGES_FIELD_NUMBER: _ClassVar[int]
    PURGE_QUEUE_FIELD_NUMBER: _ClassVar[int]
    REDRIVE_DEAD_LETTERS_FIELD_NUMBER: _ClassVar[int]
    DELETE_DEAD_LETTERS_FIELD_NUMBER: _ClassVar[int]
    FAIL_DELIVERY_FIELD_NUMBER: _ClassVar[int]
    LEASE_MESSAGES_FIELD_NUMBER: _ClassVar[int]
    ERASE_USER_FIELD_NUMBER: _ClassVar[int]
    RECORD_EXPORT_FIELD_NUMBER: _ClassVar[int]
    RECORD_OPERATION_FIELD_NUMBER: _ClassVar[int]
    SUSPEND_USER_FIELD_NUMBER: _ClassVar[int]
    UPDATE_QUOTAS_FIELD_NUMBER: _ClassVar[int]
    UPDATE_LIFETIME_POLICY_FIELD_NUMBER: _ClassVar[int]
    FORCE_REWRITE_FIELD_NUMBER: _ClassVar[int]
    UPDATE_ROLE_FIELD_NUMBER: _ClassVar[int]
    DELETE_ROLE_FIELD_NUMBER: _ClassVar[int]
    UPDATE_PRINCIPAL_FIELD_NUMBER: _ClassVar[int]
    DELETE_PRINCIPAL_FIELD_NUMBER: _ClassVar[int]
    CREATE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    DELETE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    ENABLE_AUTH_FIELD_NUMBER: _ClassVar[int]
    DISABLE_AUTH_FIELD_NUMBER: _ClassVar[int]
    UPDATE_ISSUER_FIELD_NUMBER: _ClassVar[int]
    DELETE_ISSUER_FIELD_NUMBER: _ClassVar[int]
    UPDATE_USER_SETTINGS_FIELD_NUMBER: _ClassVar[int]
    EDIT_MESSAGE_FIELD_NUMBER: _ClassVar[int]
    DELETE_MESSAGE_FIELD_NUMBER: _ClassVar[int]
    MARK_READ_FIELD_NUMBER: _ClassVar[int]
    SET_PUSH_TOKEN_FIELD_NUMBER: _ClassVar[int]
    DELETE_PUSH_TOKEN_FIELD_NUMBER: _ClassVar[int]
    LEASE_PUSH_ENTRIES_FIELD_NUMBER: _ClassVar[int]
    ACKNOWLEDGE_PUSH_ENTRIES_FIELD_NUMBER: _ClassVar[int]
    UPDATE_CONVERSATION_SETTINGS_FIELD_NUMBER: _ClassVar[int]
    CLEAR_CONVERSATION_FIELD_NUMBER: _ClassVar[int]
    SET_REACTION_FIELD_NUMBER: _ClassVar[int]
    IMPORT_HISTORY_FIELD_NUMBER: _ClassVar[int]
    IMPORT_GROUP_FIELD_NUMBER: _ClassVar[int]
    DELETE_MEDIA_FIELD_NUMBER: _ClassVar[int]
    RESERVE_MEDIA_FIELD_NUMBER: _ClassVar[int]
    UPDATE_UPLOAD_FIELD_NUMBER: _ClassVar[int]
    BIND_MEDIA_STORE_FIELD_NUMBER: _ClassVar[int]
    FORGET_MEDIA_FIELD_NUMBER: _ClassVar[int]
    UPDATE_SUBSCRIPTION_FIELD_NUMBER: _ClassVar[int]
    DELETE_SUBSCRIPTION_FIELD_NUMBER: _ClassVar[int]
    LEASE_CHANGES_FIELD_NUMBER: _ClassVar[int]
    ACKNOWLEDGE_CHANGES_FIELD_NUMBER: _ClassVar[int]
    register_device: _session_pb2.RegisterDeviceResponse
    remove_device: _session_pb2.RemoveDeviceResponse
    open_session: _session_pb2.OpenSessionResponse
    close_session: _session_pb2.CloseSessionResponse
    revoke_sessions: _session_pb2.RevokeSessionsResponse
    upload_prekeys: _prekey_pb2.UploadPrekeysResponse
    take_prekeys: _prekey_pb2.TakePrekeysResponse
    connect_device: ConnectDeviceResult
    renew_gateway_lease: RenewGatewayLeaseResponse
    set_reachability: SetReachabilityResponse
    update_contact: _contact_pb2.UpdateContactResponse
    batch_update_contacts: _contact_pb2.BatchUpdateContactsResponse
    delete_contact: _contact_pb2.DeleteContactResponse
    block_user: _contact_pb2.BlockUserResponse
    unblock_user: _contact_pb2.UnblockUserResponse
    change_contacts: _contact_pb2.UploadContactsResponse
    create_group: _group_pb2.CreateGroupResponse
    update_group: _group_pb2.UpdateGroupResponse
    delete_group: _group_pb2.DeleteGroupResponse
    add_group_members: _group_pb2.AddGroupMembersResponse
    remove_group_members: _group_pb2.RemoveGroupMembersResponse
    set_group_member_role: _group_pb2.SetGroupMemberRoleResponse
    send_message: _message_pb2.SendMessageResponse
    acknowledge_messages: _message_pb2.AcknowledgeMessagesResponse
    purge_queue: _message_pb2.PurgeQueueResponse
    redrive_dead_letters: _message_pb2.RedriveDeadLettersResponse
    delete_dead_letters: _message_pb2.DeleteDeadLettersResponse
    fail_delivery: FailDeliveryResponse
    lease_messages: _message_pb2.LeaseMessagesResult
    erase_user: _admin_pb2.EraseUserResponse
    record_export: RecordExportResponse
    record_operation: RecordOperationResponse
    suspend_user: _admin_pb2.SuspendUserResponse
    update_quotas: _admin_pb2.UpdateQuotasResponse
    update_lifetime_policy: _admin_pb2.UpdateLifetimePolicyResponse
    force_rewrite: _admin_pb2.ForceRewriteResponse
    update_role: _auth_pb2.UpdateRoleResponse
    delete_role: _auth_pb2.DeleteRoleResponse
    update_principal: _auth_pb2.UpdatePrincipalResponse
    delete_principal: _auth_pb2.DeletePrincipalResponse
    create_token: _auth_pb2.CreateTokenResponse
    delete_token: _auth_pb2.DeleteTokenResponse
    enable_auth: _auth_pb2.EnableAuthResponse
    disable_auth: _auth_pb2.DisableAuthResponse
    update_issuer: _auth_pb2.UpdateIssuerResponse
    delete_issuer: _auth_pb2.DeleteIssuerResponse
    update_user_settings: _common_pb2.UpdateUserSettingsResponse
    edit_message: _message_pb2.EditMessageResponse
    delete_message: _message_pb2.DeleteMessageResponse
    mark_read: _message_pb2.MarkReadResponse
    set_push_token: _message_pb2.SetPushTokenResponse
    delete_push_token: _message_pb2.DeletePushTokenResponse
    lease_push_entries: _message_pb2.LeasePushEntriesResponse
    acknowledge_push_entries: _message_pb2.AcknowledgePushEntriesResponse
    update_conversation_settings: _message_pb2.UpdateConversationSettingsResponse
    clear_conversation: _message_pb2.ClearConversationResponse
    set_reaction: _message_pb2.SetReactionResponse
    import_history: _message_pb2.ImportHistoryResponse
    import_group: _group_pb2.ImportGroupResponse
    delete_media: _message_pb2.DeleteMediaResponse
    reserve_media: _message_pb2.ReserveMediaResponse
    update_upload: _message_pb2.UpdateUploadResponse
    bind_media_store: _message_pb2.BindMediaStoreResponse
    forget_media: _message_pb2.ForgetMediaResponse
    update_subscription: _message_pb2.UpdateSubscriptionResult
    delete_subscription: _message_pb2.DeleteSubscriptionResult
    lease_changes: _message_pb2.LeaseChangesResult
    acknowledge_changes: _message_pb2.AcknowledgeChangesResponse
    def __init__(self, register_device: _Optional[_Union[_session_pb2.RegisterDeviceResponse, _Mapping]] = ..., remove_device: _Optional[_Union[_session_pb2.RemoveDeviceResponse, _Mapping]] = ..., open_session: _Optional[_Union[_session_pb2.OpenSessionResponse, _Mapping]] = ..., close_session: _Optional[_Union[_session_pb2.CloseSessionResponse, _Mapping]] = ..., revoke_sessions: _Optional[_Union[_session_pb2.RevokeSessionsResponse, _Mapping]] = ..., upload_prekeys: _Optional[_Union[_prekey_pb2.UploadPrekeysResponse, _Mapping]] = ..., take_prekeys: _Optional[_Union[_prekey_pb2.TakePrekeysResponse, _Mapping]] = ..., connect_device: _Optional[_Union[ConnectDeviceResult, _Mapping]] = ..., renew_gateway_lease: _Optional[_Union[RenewGatewayLeaseResponse, _Mapping]] = ..., set_reachability: _Optional[_Union[SetReachabilityResponse, _Mapping]] = ..., update_contact: _Optional[_Union[_contact_pb2.UpdateContactResponse, _Mapping]] = ..., batch_update_contacts: _Optional[_Union[_contact_pb2.BatchUpdateContactsResponse, _Mapping]] = ..., delete_contact: _Optional[_Union[_contact_pb2.DeleteContactResponse, _Mapping]] = ..., block_user: _Optional[_Union[_contact_pb2.BlockUserResponse, _Mapping]] = ..., unblock_user: _Optional[_Union[_contact_pb2.UnblockUserResponse, _Mapping]] = ..., change_contacts: _Optional[_Union[_contact_pb2.UploadContactsResponse, _Mapping]] = ..., create_group: _Optional[_Union[_group_pb2.CreateGroupResponse, _Mapping]] = ..., update_group: _Optional[_Union[_group_pb2.UpdateGroupResponse, _Mapping]] = ..., delete_group: _Optional[_Union[_group_pb2.DeleteGroupResponse, _Mapping]] = ..., add_group_members: _Optional[_Union[_group_pb2.AddGroupMembersResponse, _Mapping]] = ..., remove_group_members: _Optional[_Union[_group_pb2.RemoveGroupMembersResponse, _Mapping]] = ..., set_group_member_role: _Optional[_Union[_group_pb2.SetGroupMemberRoleResponse, _Mapping]] = ..., send_message: _Optional[_Union[_message_pb2.SendMessageResponse, _Mapping]] = ..., acknowledge_messages: _Optional[_Union[_message_pb2.AcknowledgeMessagesResponse, _Mapping]] = ..., purge_queue: _Optional[_Union[_message_pb2.PurgeQueueResponse, _Mapping]] = ..., redrive_dead_letters: _Optional[_Union[_message_pb2.RedriveDeadLettersResponse, _Mapping]] = ..., delete_dead_letters: _Optional[_Union[_message_pb2.DeleteDeadLettersResponse, _Mapping]] = ..., fail_delivery: _Optional[_Union[FailDeliveryResponse, _Mapping]] = ..., lease_messages: _Optional[_Union[_message_pb2.LeaseMessagesResult, _Mapping]] = ..., erase_user: _Optional[_Union[_admin_pb2.EraseUserResponse, _Mapping]] = ..., record_export: _Optional[_Union[RecordExportResponse, _Mapping]] = ..., record_operation: _Optional[_Union[RecordOperationResponse, _Mapping]] = ..., suspend_user: _Optional[_Union[_admin_pb2.SuspendUserResponse, _Mapping]] = ..., update_quotas: _Optional[_Union[_admin_pb2.UpdateQuotasResponse, _Mapping]] = ..., update_lifetime_policy: _Optional[_Union[_admin_pb2.UpdateLifetimePolicyResponse, _Mapping]] = ..., force_rewrite: _Optional[_Union[_admin_pb2.ForceRewriteResponse, _Mapping]] = ..., update_role: _Optional[_Union[_auth_pb2.UpdateRoleResponse, _Mapping]] = ..., delete_role: _Optional[_Union[_auth_pb2.DeleteRoleResponse, _Mapping]] = ..., update_principal: _Optional[_Union[_auth_pb2.UpdatePrincipalResponse, _Mapping]] = ..., delete_principal: _Optional[_Union[_auth_pb2.DeletePrincipalResponse, _Mapping]] = ..., create_token: _Optional[_Union[_auth_pb2.CreateTokenResponse, _Mapping]] = ..., delete_token: _Optional[_Union[_auth_pb2.DeleteTokenResponse, _Mapping]] = ..., enable_auth: _Optional[_Union[_auth_pb2.EnableAuthResponse, _Mapping]] = ..., disable_auth: _Optional[_Union[_auth_pb2.DisableAuthResponse, _Mapping]] = ..., update_issuer: _Optional[_Union[_auth_pb2.UpdateIssuerResponse, _Mapping]] = ..., delete_issuer: _Optional[_Union[_auth_pb2.DeleteIssuerResponse, _Mapping]] = ..., update_user_settings: _Optional[_Union[_common_pb2.UpdateUserSettingsResponse, _Mapping]] = ..., edit_message: _Optional[_Union[_message_pb2.EditMessageResponse, _Mapping]] = ..., delete_message: _Optional[_Union[_message_pb2.DeleteMessageResponse, _Mapping]] = ..., mark_read: _Optional[_Union[_message_pb2.MarkReadResponse, _Mapping]] = ..., set_push_token: _Optional[_Union[_message_pb2.SetPushTokenResponse, _Mapping]] = ..., delete_push_token: _Optional[_Union[_message_pb2.DeletePushTokenResponse, _Mapping]] = ..., lease_push_entries: _Optional[_Union[_message_pb2.LeasePushEntriesResponse, _Mapping]] = ..., acknowledge_push_entries: _Optional[_Union[_message_pb2.AcknowledgePushEntriesResponse, _Mapping]] = ..., update_conversation_settings: _Optional[_Union[_message_pb2.UpdateConversationSettingsResponse, _Mapping]] = ..., clear_conversation: _Optional[_Union[_message_pb2.ClearConversationResponse, _Mapping]] = ..., set_reaction: _Optional[_Union[_message_pb2.SetReactionResponse, _Mapping]] = ..., import_history: _Optional[_Union[_message_pb2.ImportHistoryResponse, _Mapping]] = ..., import_group: _Optional[_Union[_group_pb2.ImportGroupResponse, _Mapping]] = ..., delete_media: _Optional[_Union[_message_pb2.DeleteMediaResponse, _Mapping]] = ..., reserve_media: _Optional[_Union[_message_pb2.ReserveMediaResponse, _Mapping]] = ..., update_upload: _Optional[_Union[_message_pb2.UpdateUploadResponse, _Mapping]] = ..., bind_media_store: _Optional[_Union[_message_pb2.BindMediaStoreResponse, _Mapping]] = ..., forget_media: _Optional[_Union[_message_pb2.ForgetMediaResponse, _Mapping]] = ..., update_subscription: _Optional[_Union[_message_pb2.UpdateSubscriptionResult, _Mapping]] = ..., delete_subscription: _Optional[_Union[_message_pb2.DeleteSubscriptionResult, _Mapping]] = ..., lease_changes: _Optional[_Union[_message_pb2.LeaseChangesResult, _Mapping]] = ..., acknowledge_changes: _Optional[_Union[_message_pb2.AcknowledgeChangesResponse, _Mapping]] = ...) -> None: ...

class ConnectDeviceResult(_message.Message):
    __slots__ = ("session",)
    SESSION_FIELD_NUMBER: _ClassVar[int]
    session: _session_pb2.Session
    def __init__(self, session: _Optional[_Union[_session_pb2.Session, _Mapping]] = ...) -> None: ...

class SetReachabilityResponse(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class RenewGatewayLeaseResponse(_message.Message):
    __slots__ = ("renewed",)
    RENEWED_FIELD_NUMBER: _ClassVar[int]
    renewed: bool
    def __init__(self, renewed: _Optional[bool] = ...) -> None: ...

class FailDeliveryResponse(_message.Message):
    __slots__ = ("dead",)
    DEAD_FIELD_NUMBER: _ClassVar[int]
    dead: bool
    def __init__(self, dead: _Optional[bool] = ...) -> None: ...

class RecordExportResponse(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class RecordOperationResponse(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...
