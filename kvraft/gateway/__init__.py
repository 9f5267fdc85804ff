"""The gateway: gRPC, REST and events in front of a cluster, for services, browsers and phones.

It keeps nothing: any number of them may stand in front of any node. Who calls shows their own credentials,
which go through; the gateway has no rights by itself.

    http.yaml     which call is at which address: the only list
    routes        reads it, and finds the route of a request
    rest          answers by them
    conditions    ETags and conditional requests
    calls         rules shared by REST, Connect and gRPC: credentials, policy, idempotency keys, timeouts
    transcoding   from HTTP to the messages of the contract, and back
    reading       JSON that callers write
    streams       events that go on until the caller leaves
    sockets       the same for receivers that talk back, over a WebSocket
    tickets       credentials for EventSource
    identity      the subject of a token and the origin of a page
    open_streams  what goes on, so that it can be ended
    unary         calls of generated clients, which speak gRPC
    relay         and their streams, passed to a node as they are
    connect       the same calls, as clients that are generated for browsers make them
    grpc_frames   how gRPC looks in HTTP
    openapi       describes it all for tools
    pipeline_policy  the same inside Pipeline streams
    metrics       what is counted
    settings      what the flags say
    app           the ASGI application; read this first
    commands      `kvraft gateway`
"""
