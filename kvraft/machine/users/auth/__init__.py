"""Roles, principals, tokens and issuers (`rbac`), revoked JWTs (`revocations`) and the `audit` log."""
