cimport cython
from libc.stdint cimport int64_t

@cython.final
cdef class Settings:
    cdef readonly int64_t election_timeout_ms, heartbeat_interval_ms, thrift_ms
    cdef readonly bint lease_reads
    cdef readonly int64_t lease_level, append_bytes_max, inflight_messages_max, inflight_bytes_max
    cdef readonly int64_t uncommitted_bytes_max, committed_bytes_max, pending_reads_max, snapshot_retry_ms
    cdef readonly int64_t log_cache_bytes
