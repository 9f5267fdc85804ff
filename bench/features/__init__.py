"""Times every feature through every interface, beside a peer: `make bench-features`.

    table           the works of each feature, their sizes, interfaces and peers; read this first
    rows            expands the table into rows
    clients         the interfaces of kvraft and the clients of its peers
    servers         what the clients call
    comparison      the alternating rounds of one row
    samples         the measurement of one round
    report          the ratios

These modules perform the works:

    go_clients      clients in Go, through `bench/generator/features` and `bench/generator/jobs`
    devices         devices at a gateway, through `bench/generator/chat`
    python_works    clients in Python, which `python_kvraft` and `python_peers` adapt
    commands        kvctl and etcdctl
    life_cycle      the start and the restore of a server
"""
