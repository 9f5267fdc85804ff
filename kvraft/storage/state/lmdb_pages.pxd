cimport cython

cdef Py_ssize_t _BRANCH, _IS_LARGE, _NODE_BYTES

cdef class Pages:
    cdef object _descriptor, _file
    cdef Py_ssize_t _page_bytes, _size_bytes

    @cython.locals(
        page=bytes,
        key=bytes,
        nodes=list,
        previous=bytes,
        offset=Py_ssize_t,
        at=Py_ssize_t,
        size=Py_ssize_t,
        key_bytes=Py_ssize_t,
        node_flags=Py_ssize_t,
        upper=Py_ssize_t,
    )
    cdef list _nodes(self, tuple child, Py_ssize_t kind, bint is_free_list, Py_ssize_t flags)

cdef Py_ssize_t _uint16(bytes page, Py_ssize_t at) except -1
