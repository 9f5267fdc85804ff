"""Operations that span the cells of a sharded cluster.

cells          a client for each cell
unlisted       the nodes that --endpoints omits
shard_plan     plans moves by the number of shards
weighted_plan  plans moves by bytes or load
shard_usage    reads those figures
moving         runs the moves
regions        region labels
cell_backup    a consistent backup of all cells
cell_erasure   an erasure's progress in all cells
cell_rejoin    waits for a restored cell
"""
