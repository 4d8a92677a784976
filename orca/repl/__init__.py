"""The interactive shell: every CLI command without the leading `orca`, plus completion, filters and a toolbar.

`line_execution` runs each line. `pipeline` parses it, `subprocess_pipeline` runs the command, and `filters` process its
output. Commands run in a forked child, which reuses the shell's imports, receives Ctrl-C, and can exit without ending
the shell.

`prompt` draws completions and the toolbar only from `cluster_cache`, so typing never waits for a node. `status_poller`
refreshes that cache from a separate process every two seconds. Alerts have their own poller, because they are collected
from all nodes and one slow node must not make the rest stale.

If the connected node fails, `switch_node` tries the other nodes' cached API addresses and picks the first that responds
as the expected node of the same cluster. The shell reports the switch in one line and keeps the current input.
"""
