cimport cython

cdef Py_ssize_t _BRANCH, _LEAF, _IS_LARGE, _NODE_BYTES, _PAGE_HEADER_BYTES

@cython.final
cdef class Pages:
    cdef object _descriptor, _file
    cdef Py_ssize_t _page_bytes, _size_bytes

    @cython.locals(
        page=bytes,
        key=bytes,
        keys=list,
        previous=bytes,
        index=Py_ssize_t,
        offset=Py_ssize_t,
        size=Py_ssize_t,
        key_bytes=Py_ssize_t,
        node_flags=Py_ssize_t,
        found_kind=Py_ssize_t,
        lower=Py_ssize_t,
        upper=Py_ssize_t,
    )
    cdef tuple _verified(self, tuple child, Py_ssize_t kind, bint is_free_list, Py_ssize_t flags)
    @cython.locals(offset=Py_ssize_t, size=Py_ssize_t, at=Py_ssize_t)
    cdef _value(self, bytes page, Py_ssize_t index)
    cdef bytes _read(self, number, size_bytes)

cdef Py_ssize_t _node_offset(bytes page, Py_ssize_t index) except -1
cdef Py_ssize_t _uint32(bytes page, Py_ssize_t at) except -1
cdef Py_ssize_t _uint16(bytes page, Py_ssize_t at) except -1
