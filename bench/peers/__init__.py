"""Compares kvraft with etcd, JetStream and Redis: `make bench-peers`.

    contenders  the systems and clients that are compared, and their guarantees; read this first
    workloads   the operations and concurrency levels, and the `core` suite
    comparison  interleaved rounds of one workload
    results     the measurements and their file
    report      tables
    system      a three-node cluster of any system
    etcd, jetstream, redis, kvraft    start each system
    jobs        worker pools: `make bench-jobs`

The nodes and the load generator share one machine, and systems are idle while another is measured. One Go
program (`bench/generator`) drives every system through its usual Go client. Each round starts with a
different contender, so that drift in the machine's speed affects all of them. Every ratio is the median of
the per-round ratios.
"""
