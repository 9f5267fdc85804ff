"""The public import path of `kvraft.api.reasons`."""

from kvraft.api.reasons import *  # noqa: F403
