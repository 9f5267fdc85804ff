"""Authentication and permissions.

authentication                      authenticates calls; start here
permissions, request_fields         RBAC, based on the owners of the requested data
end_users, write_quota              what an end user may do, and how much they can write per day
jwt_verifier, jwt_cache             authentication of end users
required_claims                     the claim values that an issuer requires
jwks, jwks_download, jwks_refresh   issuers' public keys
logout                              the delay of a revocation's response
auth_service, auth_requests         AuthService
open_nodes                          refuses a finalization that would lock out anonymous clients
auth_alarms                         alarms for disabled auth, expiring tokens and failing key refreshes
"""
