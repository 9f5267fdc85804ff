"""etcd's protocol in front of a cluster: etcdctl, Go's clientv3, jetcd and others work as they are.

It keeps nothing: any number of processes may stand in front of any nodes. Who calls shows their own
credentials, which go through. docs/clients/etcd.md says what is different from etcd.

    v3           etcd's contract, as far as it is served
    server       which function answers which RPC; read this first
    call         asks the cluster, for whoever makes a call
    values       keys, ranges and headers, from one contract to the other
    errors       failures in the words of etcd
    ranges       Range; `past` reads what was there at an earlier revision
    keys         Put, DeleteRange, Compact
    txn          Txn; `operations` and `compares` are its parts
    watches      Watch
    leases       Lease
    cluster      Cluster and Maintenance
    auth         Auth
    recipes      Lock and Election
    unserved     refuses the rest
    commands     `kvraft etcd`
"""
