"""A compiled row with every kind of field that a `Layout` supports."""

cimport cython
from libc.stdint cimport int64_t, uint64_t


@cython.dataclasses.dataclass
cdef class Row:
    cdef public bint flag
    cdef public int64_t one, two, four, eight
    cdef public uint64_t wide
