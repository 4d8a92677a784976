"""Types and helpers shared by all layers of a node.

`request_to_command.py` validates user requests and `proposer.py` commits them to Raft; `state_freshness.py` reports how
fresh a read is. `observed_state.py` holds live nodes and replica statuses, and `event_identity.py` defines event
identity. `supervisor.py`, `wakeup.py` and `callback_hooks.py` coordinate tasks.
"""
