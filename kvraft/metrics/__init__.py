"""Prometheus support shared by the node and the gateway.

Modules:

    table       metric definitions
    histogram   latency histograms
    exposition  the Prometheus and OpenMetrics text formats
    http        a minimal HTTP server for scrapes and probes
"""
