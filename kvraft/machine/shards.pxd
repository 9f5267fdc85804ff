from kvraft.api cimport binary

cdef dict _OF_OWNERS, _SLOT_AT

cpdef of_owner(str owner_id)
cpdef of_row(bytes row_key)
cpdef location(bytes row_key)
