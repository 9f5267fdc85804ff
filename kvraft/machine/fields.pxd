# Generated from protos/ by `make protos`. Never edited. See fields.py.

cdef enum:
    AcknowledgeMessagesRequest_user_id=1, AcknowledgeMessagesRequest_device_id=2
    AcknowledgeMessagesRequest_epoch=3, AcknowledgeMessagesRequest_through_seq=4
    AcknowledgeMessagesRequest_seqs=5
    AcknowledgeMessagesResponse_acknowledged=2, AcknowledgeMessagesResponse_ack_floor=3
    AcknowledgeMessagesResponse_dead=4
    AppendEntriesRequest_term=2, AppendEntriesRequest_append=3, AppendEntriesRequest_heartbeat=4
    AppendEntriesRequest_Append_prev_log_index=1, AppendEntriesRequest_Append_prev_log_term=2
    AppendEntriesRequest_Append_entries=3, AppendEntriesRequest_Append_leader_commit=4
    AppendEntriesRequest_Append_traces=5
    AppendEntriesRequest_Heartbeat_commit_index=1, AppendEntriesRequest_Heartbeat_round=2
    AppendEntriesRequest_Heartbeat_delay_ms=3, AppendEntriesRequest_Heartbeat_disk_ms=4
    AppendEntriesRequest_Heartbeat_fastest_disk_ms=5, AppendEntriesRequest_Heartbeat_lag_ms=6
    AppendEntriesRequest_Trace_index=1, AppendEntriesRequest_Trace_parent=2
    AppendEntriesResponse_term=1, AppendEntriesResponse_accepted=2, AppendEntriesResponse_heartbeat_ack=4
    AppendEntriesResponse_Accepted_match_index=1
    AppendEntriesResponse_HeartbeatAck_round=1, AppendEntriesResponse_HeartbeatAck_wall_ms=2
    AppendEntriesResponse_HeartbeatAck_follows_commits=3, AppendEntriesResponse_HeartbeatAck_diverged=4
    AppendEntriesResponse_HeartbeatAck_fullness=5, AppendEntriesResponse_HeartbeatAck_fault=6
    AppendEntriesResponse_HeartbeatAck_delay_ms=7, AppendEntriesResponse_HeartbeatAck_promise_ms=8
    AppendEntriesResponse_HeartbeatAck_disk_ms=9
    CellCommand_deliver=7, CellCommand_confirm=8
    ChangeBatch_partition=1, ChangeBatch_lease_revision=2, ChangeBatch_events=3, ChangeBatch_attempt=4
    ChangeEvent_kind=1, ChangeEvent_revision=2, ChangeEvent_time=3, ChangeEvent_message=4
    ChangeEvent_erased_user_id=5, ChangeEvent_has_history=7, ChangeEvent_blocked=8
    ChangeEvent_content_removed=9, ChangeEvent_redacted=10
    Command_put=1, Command_list=7, Command_user_data=14, Command_cell=18, Command_increment=20
    Command_client_id=21, Command_principal=24, Command_is_operator=25, Command_rights_revision=26
    Command_foreign_revision=30
    CommandList_commands=1
    ConnectDeviceResponse_results=3, ConnectDeviceResponse_deliveries=4
    ConnectDeviceResponse_Result_id=1, ConnectDeviceResponse_Result_response=2
    Conversation_peer_id=1, Conversation_group_id=2, Conversation_last_entry=3, Conversation_unread_count=4
    Conversation_read_revision=5, Conversation_unavailable=6, Conversation_settings=7
    Conversation_delivered_revision=8
    ConversationChange_entries=8, ConversationChange_updated_entries=9
    Delivery_seq=1, Delivery_message=2, Delivery_accept_time=3, Delivery_revision=4, Delivery_attempt=5
    Delivery_redelivered=6, Delivery_expire_time=7, Delivery_unread=8, Delivery_ephemeral=9
    Effect_owner_ids=1, Effect_revision=2, Effect_clock_ms=3, Effect_message=4, Effect_body_id=5
    Effect_incarnations=6, Effect_has_copy=7, Effect_enqueue=10, Effect_keep_for_sender=11, Effect_marker=12
    Effect_Enqueue_due_ms=1, Effect_Enqueue_expire_ms=2, Effect_Enqueue_collapse_key=3
    Effect_Enqueue_honors_blocks=4, Effect_Enqueue_device_id=5, Effect_Enqueue_log_number=6
    Effect_Enqueue_log_floor_revision=7, Effect_Enqueue_log_messages_from=8, Effect_Enqueue_is_expendable=9
    Effect_Enqueue_is_kept=10, Effect_Enqueue_needed_by=11, Effect_Enqueue_first_receipt_only=12
    Effect_Enqueue_conversations=13, Effect_Enqueue_revisions=14
    Effect_Marker_after_revision=1, Effect_Marker_notifies=2, Effect_Marker_blocked_ids=3
    Effect_Marker_spans=4
    Event_kind=1, Event_kv=2, Event_previous=3
    GetPresenceResponse_presences=2
    GetPresenceResponse_Presence_user_id=1, GetPresenceResponse_Presence_online=2
    GetPresenceResponse_Presence_last_seen_day=3, GetPresenceResponse_Presence_unavailable=4
    GetResponse_header=1, GetResponse_kv=2
    HistoryEntry_revision=1, HistoryEntry_message=2, HistoryEntry_accept_time=3, HistoryEntry_deleted=4
    IncrementCommand_key=1, IncrementCommand_delta=2, IncrementCommand_ttl_ms=3
    IncrementResponse_value=2, IncrementResponse_expire_time=3
    KeyValue_key=1, KeyValue_value=2, KeyValue_create_revision=3, KeyValue_mod_revision=4, KeyValue_version=5
    KeyValue_lease_id=6, KeyValue_expire_time=7
    LeaseChangesResult_batches=1
    ListConversationsResponse_conversations=2
    ListHistoryResponse_entries=2
    LogEntry_index=1, LogEntry_term=2, LogEntry_kind=3, LogEntry_data=4
    MarkReadRequest_user_id=1, MarkReadRequest_peer_id=2, MarkReadRequest_group_id=3
    MarkReadRequest_through_revision=4, MarkReadRequest_device_id=5, MarkReadRequest_suppress_receipt=6
    MarkReadResponse_read_revision=2, MarkReadResponse_unread_count=3
    Message_message_id=1, Message_sender_id=2, Message_sender_device_id=3, Message_user_id=4
    Message_group_id=5, Message_content_type=6, Message_payload=7, Message_media=8, Message_conversation_id=9
    Message_client_time=10, Message_request_receipt=11, Message_event=12, Message_receipt=15
    Message_reply_to_revision=16, Message_silent=17, Message_last_receipt_time=20
    MessageEvent_read=3, MessageEvent_delivered=11
    MessageEvent_Read_through_revision=1
    MultiplexResponse_events=1
    MultiplexResponse_Event_handle=1, MultiplexResponse_Event_frame=2
    MultiplexResponse_Event_delivered_through_seq=4, MultiplexResponse_Event_responded_id=5
    MultiplexResponse_Event_is_ephemeral=10
    OutboxEntry_source=1, OutboxEntry_destination=2, OutboxEntry_seq=3, OutboxEntry_effect=4
    OutboxEntry_is_urgent=5, OutboxEntry_previous_seq=6
    PipelineResponse_results=3, PipelineResponse_values=4
    PutCommand_key=1, PutCommand_value=2, PutCommand_return_previous=3, PutCommand_lease_id=4
    PutCommand_ttl_ms=5, PutCommand_keep_expiry=6
    RangeResponse_kvs=2
    ReadResult_kv=1
    Receipt_user_id=1, Receipt_device_id=2, Receipt_message_ids=3, Receipt_acknowledge_time=4
    ReceiveEvent_attachment_id=1, ReceiveEvent_delivery=3, ReceiveEvent_ack_confirmed=4
    ReceiveEvent_AckConfirmed_ack_floor=1, ReceiveEvent_AckConfirmed_seqs=2
    ReceiveMessagesResponse_events=1
    ResponseHeader_revision=5
    SendMessageRequest_message=1, SendMessageRequest_view=7, SendMessageRequest_keep_history=9
    SendMessageRequest_copy_to_sender=10, SendMessageRequest_first_receipt_only=13
    SendMessageResponse_accept_time=2, SendMessageResponse_duplicate=3
    StoredAnswer_revision=1, StoredAnswer_user_data=23, StoredAnswer_send=24
    Timestamp_seconds=1, Timestamp_nanos=2
    Unread_count=1, Unread_read_revision=2
    UserDataCommand_send_message=30, UserDataCommand_acknowledge_messages=31, UserDataCommand_mark_read=63
    UserDataResponse_send_message=30
    WatchPresenceResponse_presences=2
    WatchResponse_watch_id=2, WatchResponse_events=5, WatchResponse_fragment=6
    WriteBatch_request_id=1, WriteBatch_commands=2
    WriteCommand_user_data=9
    WriteResult_revision=1, WriteResult_user_data=11
