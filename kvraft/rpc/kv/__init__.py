"""The key-value API.

kv_*, key_pages     reads and writes; the responses of all commands; pagination of key ranges
key_values          the encoding of stored rows
owned_key_pages     the listing of all owners' keys
deadlines           keeps expired keys out of reads
txn_requests        transactions
watch_service       watches
lease_*, renewals   leases; batching of their renewals
"""
