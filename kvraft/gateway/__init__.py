"""The gateway: serves a cluster over gRPC, Connect, REST, server-sent events (SSE) and WebSocket.

It is stateless and has no permissions of its own: each client's credentials are forwarded to the nodes.

    app              the ASGI application; start here
    http.yaml        maps HTTP routes to RPCs
    routes           loads that mapping and matches requests against it
    rest             the REST handler
    conditions       ETags and conditional requests
    calls            rules shared by REST, Connect and gRPC: credentials, policy, idempotency keys, timeouts
    slots            admission control for requests and streams
    capacity         refuses callers at --connections-max
    memory_limit     refuses streams at --memory-max
    refusals         the cheapest way to refuse a request under overload
    transcoding      converts between HTTP and protobuf messages
    reading          strict parsing of JSON requests
    writing          fast JSON encoding of responses
    streaming        SSE and `/v1/socket`, which are frozen
    reader_epochs    acknowledgements of devices that read over SSE
    devices          the device protocol: one connection for everything that a phone or browser does
    multiplexing     carries those connections over one stream per cell
    media_upload     streamed uploads of media files
    tus              resumable uploads
    media_download   ranged downloads of media files
    media_headers    digests, ranges and security headers for media
    tickets          credentials for EventSource
    identity         the subject of a token and the origin of a page
    hook             lets the application's back end allow or refuse end users' writes
    readiness        whether the gateway should receive traffic
    open_streams     tracks open streams for graceful shutdown
    unary            unary gRPC calls
    relay            forwards gRPC streams to a node
    pipeline_policy  applies the policy inside Pipeline streams
    connect          the Connect protocol
    grpc_frames      gRPC framing over HTTP/2
    openapi          the OpenAPI description
    chat_module      the chat SDK for browsers, from static/
    metrics          Prometheus metrics
    workers          several processes on one port
    worker_metrics   their combined metrics and health probes
    settings         parsed command-line flags
    commands         `kvraft gateway`
"""
