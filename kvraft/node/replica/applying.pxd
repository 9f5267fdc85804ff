cimport cython
from libc.stdint cimport int64_t

from kvraft.machine.machine cimport AppliedGroup, Machine
from kvraft.raft.types cimport Entry

cdef object _COMMAND, _CONFIGURATION

@cython.final
cdef class Applying:
    cdef public object timer, on_cells_changed, on_committed
    cdef readonly object dropped, evicted, history_alarm
    cdef readonly int64_t applied_ms, committed_ms
    cdef readonly object _before, _entries, _replica, _revocations_before, _steps, _withheld_ms
    cdef readonly list _on_views

    cpdef add(self, committed, int64_t now_ms)
    cpdef withhold(self, int64_t now_ms)
    cpdef apply_some(self, int64_t now_ms)
    @cython.locals(group=AppliedGroup)
    cdef _apply(self, Entry entry)
    cdef _begin(self, Entry entry)
    @cython.locals(machine=Machine)
    cdef _publish(self)
