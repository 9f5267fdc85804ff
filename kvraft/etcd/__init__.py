"""The etcd proxy: serves a cluster over the etcd v3 gRPC API.

It is stateless and forwards each client's credentials to the nodes. docs/clients/etcd.md lists the
differences from etcd.

    server          maps RPCs to handlers; start here
    v3              generated code for the supported part of the etcd API
    call            sends requests to the cluster with the client's credentials
    values          converts keys, ranges and headers between the two APIs
    errors          maps kvraft errors to etcd errors
    ranges          Range
    past_revisions  reads at an earlier revision
    keys            Put, DeleteRange, Compact
    txn             Txn
    operations      translates the operations of a transaction
    compares        translates the comparisons of a transaction
    watches         Watch
    leases          Lease
    cluster         Cluster and Maintenance
    auth            Auth
    recipes         Lock and Election
    unsupported     errors for unsupported RPCs
    commands        `kvraft etcd`
"""
