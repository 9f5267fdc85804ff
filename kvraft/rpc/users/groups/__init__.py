"""GroupService: validation (`group_requests`) and reads (`group_service`)."""
