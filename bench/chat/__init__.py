"""Measures users who chat through a gateway, beside other systems: `make bench-chat`.

    scenarios   what is measured; read this first
    contenders  the systems and routes that are compared
    servers     the running processes of a contender, and their CPU time
    kvraft      starts a secured cluster and its gateways
    ejabberd    starts it on `postgresql`, both from the packages that `debian` unpacks
    redis       starts Centrifugo's engine
    hook        a back end for the authorization hook
    offline     fills the queues of offline devices
    generator   controls the simulated users (`bench/generator/chat`)
    report      medians, ratios and tables

bench/README.md describes the method.
"""
