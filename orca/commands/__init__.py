"""Command logic without terminal I/O, shared by the CLI and the shell. One module per command.

A command is an async function that takes a `NodeClient`, returns a value and prints nothing. It raises `orca.errors`
for expected failures, and passes typed progress updates (`progress`) to a non-blocking `Report` callback.

A change has two phases. The first sends the request; once it is committed, the change no longer depends on this
process. The second only observes: `rollout_waiter.wait_for` feeds the node's watch stream to the state machine in
`rollout_tracker` until it reaches a verdict. Ctrl-C or a lost connection therefore never undoes anything.

To add a command, add a module here, its asyncclick command in `orca.cli`, a row in `orca.cli.subcommands`, and tests.
"""
