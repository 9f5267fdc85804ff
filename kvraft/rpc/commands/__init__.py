"""Requests that are one log command.

writes               converts a request to its command, and proposes it
direct_writes        the same without a task, for devices and batched calls
responses            converts the result to a response, for every route
forwarded_commands   validation of commands that followers forward to the leader
client_service       registers the clients whose numbered writes are deduplicated
"""
