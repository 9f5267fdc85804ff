"""The public import path of `kvraft.api.limits`."""

from kvraft.api.limits import *  # noqa: F403
