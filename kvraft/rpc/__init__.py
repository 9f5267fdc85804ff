"""The client-facing gRPC API: authenticates and validates requests, and executes them on the node.

    call -> `admission` admits the operation, as described in `kvraft.api.operations`
         -> `commands` proposes a log command and converts its result, or a `*_service` reads the state
         -> `core.failures` converts any exception to an error with a reason

A `*_requests` module validates requests, and a `*_responses` module converts results. Each layer imports only
those below it:

    client_port         assembles the services; start here
    batching, devices   pipelines and batched unary calls; the devices that gateways multiplex
    registry            maps RPCs to handlers
    reflection          describes the API to tools such as grpcurl
    commands            requests that are one log command, and need no handler
    cluster, users      the services for operators; the services for user data
    auth                authentication and permissions
    kv                  keys, transactions, watches and leases
    cells, validation   routing of reads and streams between cells; validation of user data
    admission           admission control and the limits of a connection
    core                what every service builds on
"""
