cpdef str owner_of(command)
cpdef shard_of_command(command)
cpdef refusal(bytes table, shard, bint has_request_id)
cpdef refusal_of_plain(bytes table, command, bint has_request_id)
