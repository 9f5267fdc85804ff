"""A compiled row with every kind of field that a `Layout` supports, and rows that need its fallback."""

cimport cython
from libc.stdint cimport int64_t, uint64_t


@cython.dataclasses.dataclass
cdef class Row:
    cdef public bint flag
    cdef public int64_t one, two, four, eight
    cdef public uint64_t wide


@cython.dataclasses.dataclass
cdef class Boxed:
    cdef public object number
    cdef public uint64_t last


@cython.dataclasses.dataclass
cdef class Narrow:
    cdef public int number
    cdef public uint64_t last


cdef class Decoy:
    """The search for the field finds `_copy` first, and a value written there is lost."""

    cdef uint64_t _copy, _number
    cdef public uint64_t last
    __dataclass_fields__ = Boxed.__dataclass_fields__

    def __init__(self, number, last):
        self.number, self.last = number, last

    @property
    def number(self):
        return self._number

    @number.setter
    def number(self, uint64_t value):
        self._copy = self._number = value
