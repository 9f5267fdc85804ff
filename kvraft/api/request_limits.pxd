cimport cython
from libc.stdint cimport int64_t

cdef int _VARINT, _FIXED64, _LENGTH, _FIXED32
cdef Py_ssize_t _BYTES_MAX, _DEPTH_MAX, _SMALL_PART_BYTES

@cython.locals(limits=_Limits)
cpdef check_encoded(descriptor, bytes data, Py_ssize_t values_max=*)
@cython.locals(limits=_Limits)
cpdef check(message)

@cython.final
cdef class _Field:
    cdef str name
    cdef readonly bint is_list
    cdef bint is_packable, is_checked_alone
    cdef Py_ssize_t items_max, fixed_bytes
    cdef list nested

@cython.final
cdef class _Limits:
    cdef object _descriptor
    cdef list _fields
    cdef Py_ssize_t _values_max
    cdef bint has_lists

    @cython.locals(scan=_Scan)
    cdef check(self, bytes data, Py_ssize_t values_max)

@cython.final
cdef class _Parser:
    cdef _Limits _limits
    cdef object _parse

@cython.final
cdef class _Scan:
    cdef bytes _data
    cdef Py_ssize_t _values_max, _values_left
    cdef bint _enters_small_parts
    cdef readonly int64_t tag
    cdef readonly Py_ssize_t start
    cdef object problem, path

    @cython.locals(field=_Field, number=int64_t, is_delimited=bint, count=Py_ssize_t, inner=dict)
    cdef dict message(self, list known, Py_ssize_t at, Py_ssize_t end, Py_ssize_t depth, dict counts)
    @cython.locals(wire_type=int64_t, size=int64_t)
    cpdef Py_ssize_t skip_field(self, Py_ssize_t at, Py_ssize_t end) except -1
    @cython.locals(value=int64_t, shift=int64_t, byte=int64_t)
    cdef int64_t _varint(self, Py_ssize_t at, Py_ssize_t end) except -1
    cdef Py_ssize_t _packed_entries(self, _Field field, Py_ssize_t end) except -1
    cdef _fail(self, problem, _Field field)
