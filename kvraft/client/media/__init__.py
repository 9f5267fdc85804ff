"""The media API.

files                `client.media`: uploads, downloads and metadata
results              result types
local                the caller's files: sources of uploads and destinations of downloads
upload, download     the two streams, with failover
"""
