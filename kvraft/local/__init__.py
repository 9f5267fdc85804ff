"""Clusters of child processes on this machine, for `kvraft dev`, the demo and tests.

Modules:

    child_nodes    starts nodes and a gateway
    cells          joins cells and spreads the shards
    ports          allocates loopback ports
    reaper         cleans up after a parent that was killed
    certs          issues certificates
    auth           sets up RBAC with an administrator, a least-privilege service and an issuer
    issuer         signs development JWTs for end users
"""
