"""The messaging API.

message              message types
messages             `client.messages`: sending, queues and dead letters
history              `client.history`: conversations, their messages and read markers
history_entry, reactions   the entries of a conversation, and their reactions
push                 `client.push`: push tokens and the push feed
changes              `client.changes`: the change feed
long_polls           waiting for the entries of either feed
receiver             the message iterator for one device
worker               one of several workers on a queue
device_sessions      the session under which a receiver attaches
cell_streams         one receive stream for each cell of a sharded cluster
receive_stream       multiplexes a client's receivers over one stream to the leader
limits               client-side validation, which keeps invalid requests off the shared stream

`make protos` generates the types in `*results`, `message_parts` and `events`.
"""
