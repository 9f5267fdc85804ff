"""Conversation history.

history_rows, history      the row layout, and appending
conversations, retention   reading as one user; deletion by age, count and disappear time
unread                     the stored unread counts of direct conversations
revisions, versions        edits and deletions; earlier versions for those who left or block
removals, gaps, threads    removing entries and empty threads
sizes, eviction            byte quotas; `quota_sweep` applies changed ones
history_check              invariant checks
"""
