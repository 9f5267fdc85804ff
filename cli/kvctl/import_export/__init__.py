"""The import and export of keys and messages.

json_lines          parsing that both formats share
key_lines           the format of keys
message_lines       the format of messages
contact_lines       the format of an address book
sources             reads keys from files, etcd and Redis
message_import      the resumable import of messages
history_lines       the format of history
history_spool       checks and sorts history
history_former_ids  finds the IDs that 0.8.0 has hashed
history_batches     divides a conversation into requests
history_order       the order of each user's conversations
history_import      the import of history
history_report      its results
"""
