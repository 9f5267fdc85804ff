"""Counts the instructions with which a replica applies and flushes a chat message: `make bench-replay`.

    recording   the workloads, and their logs from a real secured cluster
    replica     applies one log under Callgrind

The logs are recorded anew in every run, so they have whatever commands the current version proposes.
"""
