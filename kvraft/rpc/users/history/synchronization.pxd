cimport cython

from kvraft.machine.users.core cimport keys
from kvraft.machine.users.history cimport conversations, history_rows
from kvraft.machine.users.history.conversations cimport Conversation
from kvraft.machine.users.history.history_rows cimport Entry, Place

@cython.locals(conversation=Conversation)
cdef tuple _summary(state, Place place)
@cython.locals(entry=Entry, size_bytes=Py_ssize_t)
cdef tuple _fitting(entries)
