"""Traces for OpenTelemetry: where the time of single calls went, on every node that had to do with them.

A call has a span on the node that serves it, below that of its caller. Below that one are those of the entry
that holds its command: on every node, until it is on the disk and until it is applied there; on the leader,
until each follower has it. Nothing here is imported unless a collector is named.

    spans        which calls are traced, and where their spans go
    entries      the spans of entries
"""
