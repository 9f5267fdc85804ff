"""Definitions shared by clients and servers.

Modules:

    operations      every RPC and command, as the protos describe it
    limits          size and count limits
    request_limits  the check of a request's size, counts and nesting
    key_requests    the owner of a request's keys, and the feature level that it needs
    reasons         the table of error reasons
    reason_rows     the columns of that table
    removed         the names of settings that no longer exist
    upgrades        which clusters have a rolling upgrade
    audit_chains    the hash chain of an audit entry
    shards          the shard of a user or group
    shard_ranges    sets of shards as text
    errors          the exception for a failed request
    authorization   request metadata that carries credentials
    traces          trace contexts, and the names and attributes of spans
    relay           calls from the admin socket to other nodes
    addresses       parsing and checking network addresses
    origins         web origins as browsers spell them
    invitation      the value with which a new node joins a cluster
    subjects        the user ID of a JWT's subject
    media_uris      the URIs of media files
    receipts        the event that replaces missed read receipts
    binary          keys and fixed-layout rows
    struct_layout   the interpreted form of those rows
    protowire       the protobuf wire format, without message objects
    digest          row hashes and the state digest
    text_files      size limits, encodings and letter case of users' files
    units           sizes and durations with units
    copyable        exceptions that can be pickled
"""
