"""The metadata of media files (`media`, `media_rows`), access to them (`media_shares`), the end of that
access (`media_links`, `media_holds`), and `media_check`."""
