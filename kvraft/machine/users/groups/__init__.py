"""The commands of groups (`group_commands`), their effects on members (`memberships`), former members
(`departures`), and `group_check`."""
