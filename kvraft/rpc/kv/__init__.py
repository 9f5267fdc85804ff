"""The key-value API.

kv_*, key_pages     reads and writes; pagination of key ranges
txn_*               transactions
watch_service       watches
lease_*, renewals   leases; batching of their renewals
"""
