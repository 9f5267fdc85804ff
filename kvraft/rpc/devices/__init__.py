"""The node's side of the device protocol: the devices that gateways multiplex over one stream each.

service       the Multiplex stream; start here
device        one device's connection: its session, deliveries and end
reachability  whether it needs push notifications although it is connected
reader        a device that reads over SSE, and only needs a session
credentials   its authentication
calls         its calls
own_writes    which of the writes in its name it knows
presence      its presence subscription
output        the events of a stream, encoded
gateways      the lease of each gateway, and its orphaned sessions
sessions      the commands that open sessions on such a lease
host          what these share
"""
