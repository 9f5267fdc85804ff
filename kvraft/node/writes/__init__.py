"""A client's command, from its acceptance by this node to its result.

proposals     batches the commands, and tracks their outcomes
waiter        a command and its caller
window        limits the proposed work
backlog       queues or refuses the other commands
overload      creates and counts the refusals of all queues
estimate      estimates a command's work
refusals      converts a command's failure to an error
stages        a request's latency by stage
entry_traces  the progress of individual log entries, for tracing
"""
