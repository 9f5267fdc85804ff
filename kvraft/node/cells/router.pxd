cimport cython

from kvraft.api.protowire cimport Writer
from kvraft.machine cimport fields
from kvraft.machine.results cimport Answer
from kvraft.node.cells.parts cimport Order, Part

cpdef answers_of(Answer answer)
cpdef reason_of(Answer answer)

@cython.final
cdef class Router:
    cdef readonly object host, node, frames, senders, forwarder, arrivals

cdef class RoutedParts:
    cdef Router _router
    cdef Order _order
    cdef object _host, _parsed, _traces, _options, _on_answer, _requester, _started_s, _answered_s
    cdef object _queue_time
    cdef bytes _data
    cdef list _parts, _open, _at_home, _timers
    cdef set _busy_cells
    cdef dict _turns
    cdef bint _is_list, _has_id, _grows_state, _is_starting, _is_stalled, _has_proposed
    cdef Py_ssize_t _work, _holds, _reported_open

    cdef _prepare_send(self, Part part)
    cdef _advance(self)
    @cython.locals(part=Part, blocker=Part, owners=object)
    cdef dict _due(self)
    cdef _note_queued(self)
    cdef _refusal(self, cell_id)
    cdef _let_overtake(self, Part part)
    @cython.locals(first=Part)
    cdef _dispatch(self, cell_id, list parts)
    cdef bint _stream(self, stream, Part part) except -1
    @cython.locals(part=Part)
    cdef dict _finish(self, cell_id, list parts, outcome)
    cdef bint _may_await(self, Part part) except -1
    cdef _settle(self, Part part, outcome)
    cdef _report(self)
    cdef _result(self)
    cdef _respond(self, outcome)
