cpdef recipients(state, message, member_ids=*)
