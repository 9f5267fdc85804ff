from kvraft.machine.users.auth cimport revocations

cpdef refusal(state, message, clock_ms)
