"""kvctl: the command line of a kvraft cluster.

A command line flows through here like this: `root` finds the command and turns whatever goes wrong into a
message and an exit code (`failure`, `exit_codes`). A file of `commands` decodes its arguments (`parameters`,
`encoding`, `reading`), calls the client library (`connection`), and shows what it answers: `output` prints
the answer itself as JSON (`objects`), or the text that the command says instead.

The client library, gRPC and rich are imported where they are first needed, so that help and completion come
at once. docs/reference/kvctl.md is the manual.

Of the command line itself: `settings` are the global options, `groups` find commands, also by the names that
other tools have for them (`aliases`); `signals` and `streams` are what surrounds a process, `children` the
commands that it runs. Of single commands: `txn_text`, `txn_json` and `txn_answer`; `endpoints` of those that
ask every node, `log_comparison` of those that compare them; `messages`, `message_lines`, `key_lines` and
`importing` of what is written and read as lines, `sources` and `expiring` where keys come from elsewhere;
`measuring` and `histogram` of `bench`; `grants` of `role`; `progress` of all that take long; `files` that are
written whole. `json_lines` has the parsing rules that both imports share."""
