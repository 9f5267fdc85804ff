"""The commands of groups (`group_commands`) and their effects on members (`memberships`)."""
