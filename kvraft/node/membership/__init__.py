"""The members of the Raft group.

changes          requested and automatic configuration changes
pending_changes  the callers that wait for one
initial_members  the bootstrap configuration
"""
