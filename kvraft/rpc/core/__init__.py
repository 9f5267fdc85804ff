"""What every service builds on.

context              the interface between handlers and the server
rules                validation shared by all services
header, freshness    response headers and read consistency
token_clock          the wall clock, and the time against which tokens are checked
pages, page_tokens   pagination
continuation         batches that need more than one log entry
pacing               the event on which a long-lived call waits
read_ahead           reading a stream while a request waits
watch_responses      the responses of all kinds of watches
failures, meters     conversion of exceptions to errors; call metrics
"""
