"""Access to a cluster and its backups.

connection       the client, with its errors as exit codes
endpoints        the status of each node
member_names    a member, by its ID, host or address
log_comparison   compares the nodes' logs and states
audit_log        reads and exports the audit log
restore_points   the contents of a backup directory
worker           runs a command for each message of a queue
"""
