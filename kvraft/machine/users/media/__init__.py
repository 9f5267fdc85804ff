"""The metadata of media files (`media`, `media_rows`), access to them (`media_shares`), and `media_check`."""
