"""The node's side of the device protocol.

sessions   opens sessions on gateway leases, and renews those
"""
