"""A deterministic simulator of a sharded cluster. Raft is simulated elsewhere; here a cell's log is a list.

virtual_loop  an asyncio event loop in simulated time
cluster       cells and their nodes, which run the production `Machine` and `kvraft.node.cells`
links         calls between cells, which are validated, lost, duplicated and delayed
nemesis       leader changes, outages, full disks and clock skew, and an operator who moves shards
workload      the users and their random commands
clients       submits the commands, with retries at any node, and reads
ownership     invariants of ownership, moves and the outbox, after every log entry
mail          invariants of requests, queues and history
sessions      invariants of leases, sessions and their watches
at_rest       invariants once the faults have stopped
rollbacks     destroys one cell and restores an older state of it
restoring     a run with such faults, and its invariants
clocks        a clock that jumps by hours or a year, and the checks that its cell heals
library       the Python library's pipeline, connected to the production servicer of each node
outcomes      a run of that library under a fault that lasts, and the check of what it reports
owned_keys    a run that writes keys with an owner, and their model
simulation    one run
mutants       known bugs that a run must detect

Invariants:

1. Only the cell that the map names serves a shard. Reads are never stale, and no map goes back.
2. A shard arrives with the rows that it had at the freeze. Its revision and clock never go back, and no
   cell's clock jumps.
3. The rows of an unserved shard change only by a step of its current move.
4. Every device gets each message and receipt once, without gaps. History matches a model.
5. A request has one effect, and its retries return the first result. "Not applied" is true.
6. Outbox entries are applied once, in order, never during a backup's pause, and before they are deleted.
7. A session never ends before its lease and, without faults, within 2 s after it. Watchers learn of its end,
   and nothing of moves.
8. At rest, no move or outbox entry is left, and all cells agree on the map, auth rows, erasures and
   memberships.
9. During a lasting partial or one-way partition, or on a slow link, every node is served within 10 s.
   `test_cell_network.py` checks this with the production links.
10. The counters, values and deadlines of keys with an owner match a model, and expired keys are deleted.
"""
