"""The output of commands.

output    text or JSON
objects   conversion to JSON
messages  messages as lines of a chat
progress  progress bars
"""
