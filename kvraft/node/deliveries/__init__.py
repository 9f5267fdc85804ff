"""Message delivery to attached devices, on the leader.

Attachments are not replicated. After a failover, devices attach to the new leader, which redelivers all
unacknowledged messages.

Modules:

    delivery          attached devices and their receivers' requests; start here
    attachment        one device's queue position and next messages
    delivery_stream   ordered output of one stream, and slow reader detection
    events            stream event types
    acknowledgements  batches acknowledgements into one log entry every few milliseconds
    queue_waiters     long polling without an attachment, on any node
"""
