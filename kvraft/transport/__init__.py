"""gRPC inside the event loop, on libnghttp2: no threads, and no task for a batched unary call.

The library parses HTTP/2 and compresses headers. This package adds gRPC, TLS and the limits. `Server` and
`Channel` implement the parts of `grpc.aio` that a node uses, so generated stubs and handlers run on either.
`kvraft.wire.transports` selects one; only `limits`, `listeners` and `interfaces` work without the binding.

    server              listeners, handlers and shutdown; start here
    server_connection   dispatch of new streams, deadlines and graceful close
    server_call         a call that is served by a task
    unary               complete unary calls that are served without tasks
    request_head        parsed request headers, cached
    channel             a client connection that is opened on demand
    client_call         a call on a channel
    messages            reading and writing messages, with backpressure
    connection          socket I/O and keepalive
    floods              limits on frames that carry no work
    windows             growth of stream windows on distant links
    uploads             admission of messages larger than a stream's window
    fields              metadata and status as header fields
    compression         gzip and deflate
    tls                 TLS over memory buffers
    listeners           binding and options of TCP and Unix sockets
    limits              sizes and timeouts
    interfaces          the features that `grpc.aio` lacks, for code that uses them where present
    nghttp2             the Cython binding
"""
