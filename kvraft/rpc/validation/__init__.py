"""Validation of requests for user data and auth.

field_rules           validation derived from the protos, and the registry of custom validators
checks, edit_checks   rules that many requests share
feature_level         fields that need a feature level
stored_ids            existing IDs that would be rejected as new ones
"""
