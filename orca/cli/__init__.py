"""The `orca` command line.

`subcommands` is the command table. `main` serves `orca --help` and `--version` from that table alone, because imports
dominate start-up time. Everything else goes through `parser_and_dispatch`, which imports only the module of the
requested command. Parsing never awaits, so usage errors and command help start no event loop and do not import trio.

A command with subcommands is a `command_group.CommandGroup`, and each subcommand is a function whose docstring is its
help. Every command has examples, which the tests parse.

A command function receives a `Session` (the console and a client factory) and delegates to `orca.commands`.
`response_tables`, `progress` and `plan_diff` render the results. Results go to stdout and everything else to stderr.
The exit code comes from the error class (`orca.errors`).

`up_and_join` is the only module here that imports `node`.
"""
