"""Types and helpers shared by all layers of a node. What knows about one feature belongs in that feature's package.

`proposer.py` commits commands to Raft, and `state_freshness.py` reports how fresh a read is. `observed_state.py` holds
live nodes and replica statuses, and `event_identity.py` defines event identity. `supervisor.py`, `wakeup.py` and
`callback_hooks.py` coordinate tasks.
"""
