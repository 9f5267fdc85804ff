"""The key-value API.

kv_*, key_pages     reads and writes; the responses of all commands; pagination of key ranges
deadlines           keeps expired keys out of reads
txn_requests        transactions
watch_service       watches
lease_*, renewals   leases; batching of their renewals
"""
