"""Conversation history.

history_rows, history      the row layout, and appending
conversations, retention   reading as one user; deletion by age and count
unread                     the stored unread counts of direct conversations
history_check              invariant checks
"""
