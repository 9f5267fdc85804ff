"""The services for operators.

cluster_service, member_requests   status and membership
backups, log_hash, usage           backups; comparison of logs; the largest users and groups
cell_service                       the shard map, region labels and shard usage
"""
