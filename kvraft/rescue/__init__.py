"""What is done with data directories while no node runs: when a majority is lost, or everything.

inspection    what lies in a data directory, and which of several has the most
new_cluster   a cluster of one node out of a survivor
numbering     the first revision of a restored or recovered cluster
restoring     a cluster out of a backup
terminal      what `kvraft inspect`, `recover` and `restore` say
commands      their arguments
"""
