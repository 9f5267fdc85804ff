"""The etcd proxy: serves a cluster over the etcd v3 gRPC API.

It is stateless and forwards each client's credentials to the nodes. docs/clients/etcd.md lists the
differences from etcd.

    server          maps RPCs to handlers; start here
    v3              generated code for the supported part of the etcd API
    call            sends requests to the cluster with the client's credentials
    values          converts keys, ranges and headers between the two APIs
    errors          maps kvraft errors to etcd errors
    limits          the proxy's own limits
    ranges          Range
    snapshots       reads a range at one revision, and continues paged listings
    keys            Put, DeleteRange, Compact
    txn             Txn
    operations      translates the operations of a transaction
    compares        translates the comparisons of a transaction
    watches         Watch
    watch_streams   carries many watches on one stream to a node
    leases          Lease
    cluster         Cluster and Maintenance
    auth            Auth
    recipes         Lock and Election
    wait_queues     the order of the waiters of a lock or an election
    unsupported     errors for unsupported RPCs
    commands        `kvraft etcd`
"""
