"""Requests that are one log command.

writes               converts a request to its command, and the result to a response
direct_writes        the same without a task, for devices and batched calls
forwarded_commands   validation of commands that followers forward to the leader
client_service       registers the clients whose numbered writes are deduplicated
"""
