"""The services for user data. Reads use the node's local state at the requested consistency level.

Each layer imports only those below it:

    delivery                                         sending, receiving and queues
    user_requests                                    converts a write to a log command
    import_requests                                  validation of imports
    admin, feeds, groups, history, media, sessions   one or two services each
    accounts, messages                               contacts, prekeys and settings; validation of messages
    user_service                                     what the services share
"""
