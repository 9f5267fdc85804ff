"""The services of user data: sessions, contacts, groups, messages, and users as a whole.

    request -> `*_requests`, or `field_rules` alone, check it against its proto
            -> `user_requests` makes it a command of the log
            -> the response of the machine gets its header in `kvraft.rpc.writes`

Reads look at the state of the node, as fresh as they were asked to be.

    *_service                          the RPCs that need code of their own
    *_requests, checks, edit_checks    the rules of requests
    stored_ids                         existing IDs that would be refused as new ones
    message_responses                  what senders are told, and how queues are shown
    queue_pages                        lists of queues and dead letters
    receive_service, pulling           messages for devices: streamed, or asked for
    ephemeral                          messages that are never stored
    session_watch                      what happens to sessions
    export                             a user as lines of JSON
"""
