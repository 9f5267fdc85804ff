"""One replica: Raft, the state machine and the state, driven by turns.

replica           one turn, from inbox to effects; start here
leading           the leader's handling of local and forwarded requests
applying          applies committed entries, with bounded work per turn
follower_batches  lets a follower without clients apply entries in batches
turn_timer        bounds that work by time, for uncached reads
leader_clock      the source of replicated time
expiry            proposes the expiry of leases and user data
snapshot_offers   decides whether to accept a snapshot
status            status reports
alarms            active alarms and their start times
history_alarm     the alarm about history that is close to its quota
"""
