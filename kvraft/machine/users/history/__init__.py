"""Conversation history.

history_rows, history      the row layout, and appending
entries                    all reads and writes of entries
entry_blocks, packing      the format of packed entries; packing them in the background
conversations, retention   reading as one user; deletion by age, count and disappear time
retention_limits           the retention that applies to a log
conversation_rows          a user's settings for each conversation
import_rows                which messages have been imported
journal                    which of a user's conversations have changed
delivery_markers           how far a user's messages were delivered
unread                     the stored unread counts of direct conversations
recent                     the newest messages of a group in another cell, for read markers
revisions, versions        edits and deletions; earlier versions for those who left or block
removals, gaps, threads    removing entries and empty threads
reaction_*                 the rows of reactions, changing, evicting, reading and checking them
sizes, fullness, eviction  byte quotas: counting, refusing and evicting
log_sweep                  applies changed quotas, default retention and packing to idle logs
history_export             a user's conversations in an export
history_check              invariant checks
"""
