"""The message queue of each device.

queues, open_queue, queue_rows   reading, modifying and encoding a queue
bodies, queued_copies            message bodies that queues share; finding a message's copies
locators                         the indexes that this uses
sequences, collapse_keys         the first sequence number; replacement of messages
queue_quotas, missed             each sender's quota; events for what a device has missed
absence                          the policy for absent devices
dead_letters, purges             failed deliveries; emptying a queue
message_leases                   the leases that workers have on messages
queue_removals                   removing the messages that match, in as many commands as necessary
outcomes                         the messages that a device did not acknowledge
due_index, push_feed             indexes of queues by deadline, and of offline devices with messages
queue_check                      invariant checks
"""
