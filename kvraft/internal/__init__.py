"""The peer protocol and the storage formats. They are not part of the public API."""
