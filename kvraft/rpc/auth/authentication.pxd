cimport cython

from kvraft.rpc.admission.callers cimport credentials_of, header_of
from kvraft.rpc.admission.calls cimport Call

@cython.final
cdef class Authority:
    cdef public bint is_current, is_enabled, is_required, needs_credentials, verifies_certificates
    cdef readonly object clock, refresher, write_quota
    cdef readonly dict expired_uses_ms
    cdef object _anonymous, _auth_changes, _failures, _failures_s, _jwts, _latest, _node, _polled_at, _revision
    cdef Py_ssize_t _unchecked
    cdef dict _known, _paces
    cdef bytes _row
    cdef bint _expects_auth

    cpdef bint authenticate_now(self, Call call) except -1
    cdef bint _lacks_credentials(self, Call call) except -1
    cdef _begin(self, Call call)
    cdef _accept(self, Call call)
    cdef _version(self)
    cdef bint _is_throttled(self, credentials) except -1
    cdef _note_latest(self, Call call, credentials, name)
    cdef _permissions_of(self, credentials, before=*)
    cdef bint _has_expired(self, permissions) except -1
    cdef _refresh(self)
