"""Clusters of child processes on this machine, for `kvraft dev`, the demo and tests.

auth           sets up RBAC: an administrator, a least-privilege service and an issuer
issuer         signs development JWTs for end users
private_files  writes keys and tokens
"""
