"""Hand this node's roles to others when its host reboots or shuts down.

The daemon gets the same SIGTERM for `systemctl restart orca`, which leaves the containers running and must move no
database. `agent/shutdown.py` tells the two apart. `policy.py` chooses the successors, and `driver.py` asks for the
changes and waits for them. The handover is only faster than a failover, never safer, so it gives up rather than delay
the host.
"""
