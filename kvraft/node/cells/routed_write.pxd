cimport cython

from kvraft.machine.plain cimport Outgoing
from kvraft.machine.results cimport Answer
from kvraft.node.cells.parts cimport Part, lone_part
from kvraft.node.cells.router cimport RoutedParts, answers_of, reason_of

@cython.final
cdef class Write(RoutedParts):
    cdef list _unprepared
    cdef bint _has_stored_results

    cdef _add(self, Part part)
