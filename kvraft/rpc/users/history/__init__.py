"""HistoryService.

history_service, history_reads   its handlers; their work limits and read markers
synchronization, sync_cursor     what has changed for a user since a cursor
sync_snapshot, sync_reactions    the conversations of a device that reloads; changed reactions
"""
