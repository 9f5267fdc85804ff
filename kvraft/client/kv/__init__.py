"""The key-value API.

keyspace             `client.kv`: one method for each RPC of `KvService`
keys, ttl            key ranges and TTLs
results              result types
operations           operations for batches and transactions
compare, txn         conditions and transactions
range_stream         streaming range reads
watch                watches on keys
follow               a snapshot of a range, and then its changes
"""
