"""`orca top`: a live dashboard of the cluster.

`poller` watches one node from a background thread. It streams services, events and logs, and polls members, alerts and
metrics for at most 5% of the time. It publishes an immutable `snapshot`. If the node fails, it switches to another node
of the same cluster, as `orca shell` does, and the status line reports the switch.

`key_handling` holds the UI state (cursor, prompts, pager) and turns keys into actions; the cursor follows its row when
rows move. `panes` builds the tables, `layout` sizes them and `screen_renderer` renders the lines. These four modules do
no I/O and are tested without a terminal.

`driver` runs the terminal (prompt-toolkit) and redraws every second and on every key. It changes nothing itself: after
confirmation, each change runs as an `orca` subprocess with the user's token.
"""
