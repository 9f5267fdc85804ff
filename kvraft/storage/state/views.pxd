# Compiled for `LayeredView.scan_with_tombstones`, through which every row of a long read passes.
