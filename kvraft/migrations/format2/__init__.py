"""Data format 2, written by kvraft 0.1.0, and its conversion to format 9.

files     reads the log and the state without modifying them
overlay   a writable layer over the read-only state
machine   the frozen state machine
replay    applies the rest of the log to the state
rows      converts rows
"""
