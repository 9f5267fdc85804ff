"""The node's HTTP endpoint for metrics, health probes and debugging.

It runs on its own thread and event loop, so it responds while the node's loop is busy or stuck, and a slow
scrape never delays a client.

Modules:

    endpoint      the thread and its routes
    metrics       metric names, descriptions and sources
    cell_metrics  those of a sharded cluster
    loop_lag      event loop lag and garbage collection pauses
    readiness     the readiness probe
    debugging     stack dumps, task lists and profiling
"""
