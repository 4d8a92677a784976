"""Restore a whole project to an earlier time. `consensus.state.handlers.restores` has the phases and their rules.

`sources` finds each volume's latest data from before that time: in the pool's history (`app_data.history`) or in the
repository (`repository_sources`). `node.services.restores` makes a plan of that and of the code that belongs to it.
The work is done where the data is: by the pool's owner (`failover.snapshot_restore`), and by the
repository's runner (`repository_driver`).
"""
