"""`make bench-cost`: what an operation costs each process that has to do with it.

Every kind of work goes on for some seconds, and before and after it the kernel and the nodes are asked what
was used. So the figures are of everything that a node did meanwhile, heartbeats and all, divided by the
operations that were answered. Processor time depends far less than rates on what else the machine is doing.

    works      what is asked of a cluster
    floors     what no service in Python can be without, in the same minutes
    echo       gRPC that does nothing
    measuring  what processes use meanwhile
"""
