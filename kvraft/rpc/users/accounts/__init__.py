"""Contacts and blocks (`contact_*`), prekeys (`prekey_*`, `directory_pages`) and `settings_*`."""
