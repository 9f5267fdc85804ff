"""The wire for clients: what comes over gRPC is checked, asked of the node, and answered.

    a call -> `gate` lets its operation in, of which `kvraft.api.operations` has a row
           -> `writes` makes it a command of the log, and the result a response; or its service reads
           -> whatever fails is a status with a reason (`failures`)

Most writes come in batches on one stream (`pipeline_service`); what travels inside of something passes the
same door. `registry` finds for each RPC of the contract what serves it, so that one which is a command of the
log needs no code here.

    client_port        everything that clients are served; read this first
    gate, calls        the door, and what each connection's calls may take
    context            the interface between handlers and the server
    meters             what is counted of calls
    authority, callers           who calls
    rights, request_fields       what principals may do, by whose data it is
    end_users, redaction         permissions of end users, and the internals hidden from them
    jwt_verifier, jwt_cache      authentication of end users
    jwks, jwks_download, jwks_refresh   issuers' public keys
    token_clock                  the time used for token expiry
    logout                       the delay of a revocation's response
    auditing                     who has operated the cluster
    registry           from the contract to handlers
    writes             requests that are one command
    *_service          what wants code of its own: reads, streams, batches
    batch_call         unary calls that come together
    continuation       batches that need more than one log entry
    rules              what the requests of all services have in common
    *_requests         requests against their rules, and as commands
    *_responses        results as responses
    users              the same for user data
    renewals           leases that are renewed together
    log_hash           by which the logs of nodes are compared
    backups            the whole state as a stream
    key_pages          pages of a range of keys
    pages              pages of all other lists
    page_tokens        how a page says where the next one begins
    header, freshness, sending, outbox   what answers have in common
    failures           exceptions as errors
    connections        how the kernel ends a connection

`forwarded_commands` validates the commands that followers forward to the leader.
"""
