"""The public import path of `kvraft.api.errors`."""

from kvraft.api.errors import *  # noqa: F403
