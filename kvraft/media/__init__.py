"""The object store that holds the content of media files. It knows nothing of users or Raft.

settings   a node's media settings
store      reads, writes and deletes objects in a directory or an S3-compatible bucket
directory  its operations on a directory
bucket     transfers to and from a bucket, also for the log archive
threads    runs its blocking calls
"""
