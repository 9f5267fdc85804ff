"""The metadata of media files (`media`, `media_rows`), access to them (`media_grants`), the end of that
access (`media_links`, `media_holds`), `media_repairs` after a restore, and `media_check`."""
