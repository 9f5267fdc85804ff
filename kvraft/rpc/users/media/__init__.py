"""MediaService.

media_service, media_requests   its handlers and validation
media_upload, media_resumable   an upload in one call, and in several
media_content                   the stream of an upload
media_slots, media_rewrites     limits on concurrent transfers, and on what resumable uploads copy
media_keeper, media_health      ownership, garbage collection and checks of the media store
"""
