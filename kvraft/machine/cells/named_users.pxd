from kvraft.machine cimport shards
from kvraft.machine.plain cimport Acknowledgement, Delivery, MarkRead, Outgoing, Scanned
from kvraft.machine.users.auth cimport revocations
from kvraft.machine.users.core cimport fingerprints

cpdef set without_fingerprint(state, bytes table, Scanned scanned, command)
cdef bint _plain(command, set named) except -1
cdef bint _are_at_home(bytes table, set owner_ids) except -1
