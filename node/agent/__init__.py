"""The node process and its composition root.

`main.py` opens the data directory and handles signals, `agent.py` builds and starts the features, and `shutdown.py`
drains the node before it stops. If the whole host stops, `handover/` first moves its roles to other nodes.
"""
