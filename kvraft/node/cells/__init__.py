"""A node's part in a sharded cluster. `kvraft.machine.cells` has the replicated state.

cells          the entry point: `Serving.cells`
routed_write   splits a write into commands, and applies those for cell 0
router         sends each command to the cell that owns it
parts          the commands of a routed write, and their order
queue_time     refuses those that have waited too long for their turn
foreign_rows   attaches the rows that they read in other shards
sender_rows    does so for the direct sends of many users at once
frames         carries writes and outbox entries between the leaders of two cells
forwarder      batches direct sends into calls, where there are no frames
answers        encodes the results that travel between cells
arrivals       waits for the effects that a caller must see
list_outcome   combines the outcomes of a list's commands
request_ids    deduplicates routed commands
feeds          routes the commands of push workers
retry          the retry loop for reaching a cell
breaker        fails calls to a cell that is down at once
batch_limit    adapts the size of batches to the link
remote_rows    reads rows of other cells
identity       notices that the node does not hold the cell that its cluster expects
endpoint       serves the calls of other cells
links          the interface of the calls to other cells
tunnel         the interface that carries a client's call to another cell
host           what the leader's tasks need from their node; the simulator has its own
local_node     what this package needs from its node
leading        runs the leader's tasks
mover          drives moves
courier        delivers the cross-shard outbox by calls
urgent         delivers the entries that a client is waiting for
reaction_events  hands the events of reactions to the devices in all cells
usage          reports the size and load of each shard
rejoin         brings a restored cell back into its cluster, and reports its loss
references     compares references between cells, for checks and for repairs
holds          pauses all cells for a backup
replicator     sends shared data and revocations to the other cells, and ends orphaned sessions
"""
