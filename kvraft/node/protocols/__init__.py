"""The protocols between the nodes of a cell, apart from Raft. `kvraft.peers` carries their messages.

forwarding  requests from followers to the leader
divergence  continuous comparison of state digests
mismatches  tells damage from a digest mismatch that the voters share
levels      feature levels
violations  counts the peers' protocol violations
"""
