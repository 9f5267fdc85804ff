"""The common base of the gateway, the etcd proxy and the console.

Modules:

    backend      finds the caller for a token; start here
    auth_check   refuses requests or warns while the cluster's auth is disabled
    callers      calls the cluster with one caller's token
    pool         connections to the nodes, shared by all callers
    routing      chooses the node for a stream
    health       monitors the nodes of a cell
    leader       caches the address of a cell's leader
    cells        chooses the cell for a user or group
    batch_calls  batches the calls that a Pipeline cannot carry
    cache        serves stale reads from memory
    changes      follows changes of keys
    policy       method and rate limits per token
    admission    bounds the requests in flight and refuses overload
    budget       the memory budget for request bodies
    parsing      bounds on the cost of parsing and decompression
    problems     error mapping for every route
    web          shared settings
    web_server   the HTTP server
    h2corn_workarounds  its connections, TLS and WebSockets, which h2corn cannot be left to handle
"""
