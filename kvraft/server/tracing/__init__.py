"""OpenTelemetry tracing of individual calls across nodes.

The serving node records a span for the call, as a child of the caller's span. Its children follow the log
entry that holds the command: the disk write and the apply on every node, and replication to each follower on
the leader. This package is imported only if a collector is configured.

Modules:

    spans    sampling and export of call spans
    entries  spans of log entries
"""
