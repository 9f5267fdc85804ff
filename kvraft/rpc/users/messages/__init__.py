"""Validation of messages (`message_requests`, `receive_requests`), and `message_responses`."""
