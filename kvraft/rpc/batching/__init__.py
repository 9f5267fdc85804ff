"""Operations that share a stream, a log entry or a read index. Each is admitted like a unary call.

pipeline_*, outbox              batches on one stream, which carry most writes; their unsent responses
interim                         early results of a batch that waits for another cell
earlier_attempts                what a command's error says about a batch that was sent before
batch_call                      independent unary calls sent in one request
unary_batches, call_group       unary calls that the node batches; their limits, metrics and errors
batched_reads, batched_writes   their execution
shedding                        refuses a connection's excess of writes
"""
