"""The client-facing gRPC API: authenticates and validates requests, and executes them on the node.

    call -> `gate` admits the operation, as described in `kvraft.api.operations`
         -> `writes` proposes a log command and converts its result, or a service reads the state
         -> `failures` converts any exception to an error with a reason

Most writes arrive in batches on one stream (`pipeline_service`). Batched operations pass the same admission
checks as unary calls. An RPC that maps to a single log command needs no handler of its own (`registry`).

    client_port              assembles the services; start reading here
    gate, calls              admission control and per-connection resource limits
    context                  the interface between handlers and the server
    meters                   call metrics
    authority, callers       authentication
    rights, request_fields   RBAC, based on the owners of the requested data
    end_users, redaction     permissions of end users, and the internals hidden from them
    old_clients              responses for released clients that cannot decode a newer enum value
    jwt_verifier, jwt_cache  authentication of end users
    write_quota              how much an end user can write per day
    jwks, jwks_download, jwks_refresh   issuers' public keys
    auth_alarms              alarms for disabled auth, expiring tokens and failing key refreshes
    token_clock              the time against which tokens are checked
    logout                   the delay of a revocation's response
    auditing                 audit records of administrative calls
    registry                 maps RPCs to handlers
    writes                   requests that map to one log command
    direct_writes            the same without a task, for devices and batched calls
    *_service                handlers for reads, streams and batches
    batch_call               independent unary calls sent in one request
    carried                  the context of such a call
    devices                  the devices that gateways multiplex
    unary_batches            unary calls that the node batches across connections
    call_group               their limits, metrics and errors
    batched_reads, batched_writes   their execution
    continuation             batches that need more than one log entry
    interim                  early results of a batch that waits for another cell
    rules                    validation shared by all services
    *_requests               request validation and conversion to commands
    *_responses              conversion of results to responses
    forwarded_commands       validation of commands that followers forward to the leader
    users                    the user data services
    cells                    routing of reads and streams in a sharded cluster
    placement                region labels and shard usage, as part of `cell_service`
    renewals                 batching of lease renewals
    log_hash                 hashes for comparing logs between nodes
    usage                    the scan for the largest users and groups
    backups                  streaming of backups
    key_pages, pages         pagination of key ranges and of other lists
    page_tokens              encoding of page tokens
    header, freshness        response headers and read consistency
    sending, outbox          stream writes and backpressure
    read_ahead               reading a stream while a request waits
    failures                 conversion of exceptions to errors
    connections              closing of client connections at the socket level
"""
