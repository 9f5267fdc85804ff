"""Selects the interpreted modules. Import it first in a program that patches kvraft's functions."""

from kvraft import compiled

compiled.disable()
