"""Reads and streams in a sharded cluster. Writes are routed by the node (`kvraft.node.cells.router`).

The node that accepts a call admits it, and then serves it or forwards it through a tunnel. The other cell
admits it again with the client's credentials and runs the same handler. It never forwards the call further:
if it does not own the data, it returns SHARD_MOVED, and the first node retries with a newer map.

    routes      which cell serves each RPC; start here
    router      runs a handler in the right cell
    lists       pages of lists that span all shards
    proxy       the calling end of a forwarded call
    tunneled    its serving end
    to_leader   relays calls to this cell's leader, also in an unsharded cluster
    relay       forwards calls from the admin socket to one node
    rejoins     lets a cell that was restored alone rejoin
    comparison  compares references between cells for `kvctl check`
    upgrades    feature levels across cells
"""
