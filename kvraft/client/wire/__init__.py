"""The client's transport: connections, batching, retries and failover.

method, status       RPC descriptors; conversion of gRPC statuses to exceptions
endpoint, links      the connection to one node; settings shared by all connections
token                the bearer token sent with each call
binding              checks that a client stays in its process and event loop
greenlets            detection of gevent's and eventlet's monkey patching
failover             the endpoint list and the current endpoint
attempts, pacing     the retry policy and backoff
near                 zone-local routing for reads that need no leader
leader               leader discovery, and the relay through a follower
level                keeps new fields from nodes that would ignore them
stalls               detection of a stalled node, for streams
pipeline             batching of concurrent writes and single-key reads
cell_map             fetching and trusting a shard map; shared with the gateway
cell_router, owners  direct routing: refresh of the shard map; the owner of a request
cell_table           the route of each shard, and write ordering across a change of route
cell_route           the connections to one cell, with fallback to the configured endpoints
batch_limits         the size and content of write batches under overload
batch_stream         request queues, in-flight batches and their stream
batches              distribution of a batch's response to its calls
registration         client registration and request IDs for deduplication
deadlines            per-call timeouts
background           restarts cancelled background tasks
tracing              trace spans for calls
server_stream        calls with a stream of responses
following            failover and resumption of key and session watches
"""
