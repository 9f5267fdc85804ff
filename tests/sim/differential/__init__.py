"""The differential test: one script of user operations runs on one cell and on three (`tests.sim.cells`).

steps       the operations and faults of a script
script      generates the script of a seed
delays      effects that may be in flight, and the values that a user may therefore see
model       what users expect, without revisions, shards or cells
cluster     a simulated cluster behind its public requests
faults      placement, background traffic, stalled channels, holds, moves and elections
checker     compares what a user reads with the model
directories identity keys, and the check of device directories
player      runs a script on one cluster
simulation  runs a seed on both clusters, and compares them
mutants     known bugs that it must find

The model allows a sharded cluster only these differences:

- An effect on another user may arrive later, in order for each source. Blocks, devices and queue space are
  evaluated then.
- Access to a message's file may begin and end later.
- A group may list an erased member for a while.
"""
