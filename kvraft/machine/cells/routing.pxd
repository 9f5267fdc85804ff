cpdef str owner_of(command)
cpdef shard_of_command(command)
cpdef refusal(bytes table, shard, bint has_request_id)
