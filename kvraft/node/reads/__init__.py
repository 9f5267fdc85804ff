"""Reads, which bypass the log.

pending_reads  holds a read until the state is fresh enough
read_turns     limits the time that reads take from each iteration of the event loop
views          read snapshots for long-running calls
"""
