cimport cython

from kvraft.machine.plain cimport MarkRead, Outgoing, Scanned

@cython.final
cdef class Part:
    cdef object _command
    cdef public object after_seq, backlog, ended, on_turn, outcome, prerequisites, shard, stage, unavailable_cell
    cdef public Part earlier, later
    cdef public bytes encoded, foreign
    cdef public str owner_id, sender_id
    cdef public bint has_effects, is_idempotent, is_in_doubt, is_to_group, may_be_overtaken

    @cython.locals(earlier=Part)
    cpdef Part blocker(self)

@cython.locals(command=object, scanned=Scanned)
cpdef Part lone_part(bytes data, on_turn, host)

@cython.final
cdef class Order:
    cdef dict _last, _prerequisites

    cpdef bint has_prerequisites(self)
    cpdef append(self, Part part)
    cpdef remove(self, Part part)
