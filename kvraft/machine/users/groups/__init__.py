"""The commands of groups (`group_commands`), their effects on members (`memberships`), former members
(`departures`), their scheduled messages (`schedules`), `group_import` with `group_merge`, `repairs` after a
restore, the `broadcasts` and `backfill` of channels, and `group_check`."""
