"""MessageService.

message_service, queue_pages    its handlers; pagination of queues and dead letters
receive_service, pulling        delivery by stream or by pull
leasing                         delivery to several workers
receive_frames, receive_relay   the responses of a stream; its parts that other cells serve
ephemeral                       messages that are never stored
"""
