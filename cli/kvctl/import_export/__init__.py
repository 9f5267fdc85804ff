"""The import and export of keys and messages.

json_lines      parsing that both formats share
key_lines       the format of keys
message_lines   the format of messages
sources         reads keys from files, etcd and Redis
expiring_keys   imports keys with TTLs
message_import  the resumable import of messages
"""
