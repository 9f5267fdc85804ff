"""Measures users who chat through a gateway, beside Centrifugo and JetStream: `make bench-chat`.

    scenarios   what is measured; read this first
    contenders  the systems and routes that are compared
    servers     the running processes of a contender, and their CPU time
    kvraft      starts a secured cluster and its gateways
    hook        a back end for the authorization hook
    generator   controls the simulated users (`bench/generator/chat`)
    report      medians, ratios and tables

bench/README.md describes the method.
"""
