"""The commands of groups (`group_commands`), their effects on members (`memberships`), and `group_check`."""
