cimport cython

from kvraft.api.protowire cimport Writer
from kvraft.machine cimport fields, records

cdef _write_fields(Writer writer, bytes key, bytes row, bint has_value)
cpdef write_row(Writer writer, int number, bytes key, bytes row, bint has_value=*)
@cython.locals(row_key=bytes, row=bytes)
cpdef bytes encode_page(bytes head, list rows, bint has_values)
@cython.locals(row_key=bytes, row=bytes, before=bytes)
cpdef bytes encode_event(revision, change, bint previous)
cpdef bytes encode_watch_head(bytes header, watch_id, bint is_fragment)
cpdef key_value(bytes key, record)
