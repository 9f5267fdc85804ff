"""The measurements of `kvctl bench`.

load       runs concurrent callers
histogram  latency percentiles in bounded memory
"""
