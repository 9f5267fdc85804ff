"""The sources of `kvctl import`.

source   what every source provides, and its options
file     JSON lines
etcd     a running etcd, at one revision
redis    a Redis server, or every shard of a Redis Cluster
"""
