"""The native form of `protowire.py`, which documents it."""

from google.protobuf.timestamp_pb2 import Timestamp

cimport cython
from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize
from cpython.mem cimport PyMem_Free, PyMem_Realloc
from cpython.unicode cimport PyUnicode_AsUTF8AndSize, PyUnicode_DecodeUTF8
from libc.stdint cimport UINT64_MAX
from libc.string cimport memcpy, memmove

cdef uint64_t _SECONDS = Timestamp.SECONDS_FIELD_NUMBER, _NANOS = Timestamp.NANOS_FIELD_NUMBER

cdef enum:
    VARINT = 0
    FIXED64 = 1
    LENGTH = 2
    VARINT_BYTES_MAX = 10


@cython.final
@cython.freelist(2)
cdef class Reader:
    # Every read is below `end`, which never exceeds the size of `encoded`.

    def __cinit__(self, bytes encoded not None):
        self.encoded = encoded
        self._data = <const unsigned char *>PyBytes_AS_STRING(encoded)
        self.end = self._size = len(encoded)

    cpdef uint64_t integer(self, uint64_t number, uint64_t most=UINT64_MAX) noexcept:
        cdef uint64_t value = self._field(number << 3 | VARINT)
        if value == 0 or value > most:
            return 0
        self.at = self._after
        return value

    cpdef list integers(self, uint64_t number):
        cdef list values = []
        cdef Py_ssize_t start = self.at, outer = self.enter(number)
        cdef uint64_t value
        if outer:
            while (value := self._varint(self.at)) != 0 or self._is_zero(self.at):
                values.append(value)
                self.at = self._after if value else self.at + 1
            if not self.leave(outer):
                self.at = start
        return values

    cpdef bint zero(self, uint64_t number) noexcept:
        if self._varint(self.at) != number << 3 | VARINT or not self._is_zero(self._after):
            return False
        self.at = self._after + 1
        return True

    cpdef void skip(self, uint64_t number) noexcept:
        while self._varint(self.at) == number << 3 | LENGTH:
            if self._is_zero(self._after):
                self.at = self._after + 1
            elif not self._sized(number):
                return

    cpdef bytes data(self, uint64_t number):
        cdef Py_ssize_t size = self._sized(number)
        return PyBytes_FromStringAndSize(<const char *>self._data + self.at - size, size) if size else b""

    cpdef str text(self, uint64_t number):
        cdef Py_ssize_t size = self._sized(number)
        return PyUnicode_DecodeUTF8(<const char *>self._data + self.at - size, size, NULL) if size else ""

    cpdef Py_ssize_t enter(self, uint64_t number) noexcept:
        cdef Py_ssize_t size = self._sized(number), outer = self.end
        if not size:
            return 0
        self.end = self.at
        self.at -= size
        return outer

    cpdef bint leave(self, Py_ssize_t outer) except -1:
        cdef bint is_complete = self.at == self.end
        if not 0 <= outer <= self._size:
            raise ValueError(f"{outer} is not a result of enter()")
        self.at, self.end = self.end, outer
        return is_complete

    cpdef bint skip_from(self, uint64_t number) noexcept:
        cdef uint64_t tag
        while (tag := self._varint(self.at)) and tag >> 3 >= number:
            if tag & 7 == FIXED64:
                self.at = self._after + 8
            elif tag & 7 == VARINT and self._varint(self._after):
                self.at = self._after
            elif tag > 0x3FFF or not self._sized(tag >> 3):
                return False
        return self.at == self.end

    cdef inline Py_ssize_t _sized(self, uint64_t number) noexcept:
        cdef uint64_t size = self._field(number << 3 | LENGTH)
        if size == 0 or size > <uint64_t>(self.end - self._after):
            return 0
        self.at = self._after + size
        return size

    cdef inline bint _is_zero(self, Py_ssize_t at) noexcept:
        return at < self.end and self._data[at] == 0

    cdef inline uint64_t _field(self, uint64_t tag) noexcept:
        if tag < 0x80:
            return self._varint(self.at + 1) if self.at < self.end and self._data[self.at] == tag else 0
        return self._varint(self._after) if self._varint(self.at) == tag else 0

    cdef inline uint64_t _varint(self, Py_ssize_t at) noexcept:
        cdef uint64_t value = 0, byte
        cdef int shift = 0
        while at < self.end:
            byte = self._data[at]
            at += 1
            if byte == 0 or (shift == 63 and byte > 1):
                return 0
            value |= (byte & 0x7F) << shift
            if byte < 0x80:
                self._after = at
                return value
            shift += 7
        return 0


cdef inline Py_ssize_t _put_varint(unsigned char *target, uint64_t value) noexcept:
    """Returns the number of bytes written."""
    cdef Py_ssize_t size = 0
    while value > 0x7F:
        target[size] = value & 0x7F | 0x80
        value >>= 7
        size += 1
    target[size] = value
    return size + 1


@cython.final
@cython.freelist(2)
cdef class Writer:
    def __dealloc__(self):
        PyMem_Free(self._data)

    cpdef int integer(self, uint64_t number, uint64_t value) except -1:
        return self._pair(number << 3 | VARINT, value) if value else 0

    cpdef int integers(self, uint64_t number, values) except -1:
        cdef uint64_t value
        cdef Py_ssize_t start
        if values:
            start = self.begin(number)
            for value in values:
                self._reserve(VARINT_BYTES_MAX)
                self._size += _put_varint(self._data + self._size, value)
            self.end(start)
        return 0

    cpdef int text(self, uint64_t number, str value) except -1:
        cdef Py_ssize_t size = 0
        cdef const char *data = PyUnicode_AsUTF8AndSize(value, &size)
        if size:
            self.header(number, size)
        return self._append(data, size)

    cpdef int data(self, uint64_t number, bytes value) except -1:
        self.header(number, len(value))
        return self.fields(value)

    cpdef int header(self, uint64_t number, uint64_t size) except -1:
        return self._pair(number << 3 | LENGTH, size)

    cpdef int timestamp(self, uint64_t number, uint64_t time_ms) except -1:
        cdef Py_ssize_t start = self.begin(number)
        self.integer(_SECONDS, time_ms // 1_000)
        self.integer(_NANOS, time_ms % 1_000 * 1_000_000)
        return self.end(start)

    cpdef int fields(self, bytes encoded) except -1:
        cdef Py_ssize_t size = len(encoded)
        return self._append(PyBytes_AS_STRING(encoded), size)

    cpdef Py_ssize_t begin(self, uint64_t number) except -1:
        self.header(number, 0)
        return self._size

    cpdef int end(self, Py_ssize_t start) except -1:
        cdef unsigned char[VARINT_BYTES_MAX] length
        if not 0 < start <= self._size:
            raise ValueError(f"{start} is not a result of begin()")
        cdef Py_ssize_t size = self._size - start, further = _put_varint(length, size) - 1
        if further:
            self._reserve(further)
            memmove(self._data + start + further, self._data + start, size)
            self._size += further
        memcpy(self._data + start - 1, length, further + 1)
        return 0

    cpdef bytes take(self):
        cdef bytes encoded = PyBytes_FromStringAndSize(<char *>self._data, self._size)
        self._size = 0
        return encoded

    cdef inline int _reserve(self, Py_ssize_t size) except -1:
        cdef Py_ssize_t capacity
        cdef void *grown
        if size > self._capacity - self._size:
            capacity = max(2 * self._size + size, 496)  # the first one comes from Python's small blocks
            grown = PyMem_Realloc(self._data, capacity)
            if grown == NULL:
                raise MemoryError
            self._data, self._capacity = <unsigned char *>grown, capacity
        return 0

    cdef inline int _append(self, const char *data, Py_ssize_t size) except -1:
        if size:
            self._reserve(size)
            memcpy(self._data + self._size, data, size)
            self._size += size
        return 0

    cdef inline int _pair(self, uint64_t tag, uint64_t value) except -1:
        self._reserve(2 * VARINT_BYTES_MAX)
        self._size += _put_varint(self._data + self._size, tag)
        self._size += _put_varint(self._data + self._size, value)
        return 0


def repeated(uint64_t number, list messages):
    cdef Writer writer = Writer()
    for message in messages:
        writer.data(number, message)
    return writer.take()


cpdef Py_ssize_t field_size(int number, Py_ssize_t size) noexcept:
    cdef Py_ssize_t total = size + (2 if number < 16 else 3)
    while size > 0x7F:
        total += 1
        size >>= 7
    return total
