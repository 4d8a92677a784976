"""`orca doctor`: diagnose the cluster from any node and suggest fixes.

Each node checks itself (`node_report.py`) and its links to all others: a gossip ping over UDP and TCP
(`gossip_probe.py`) and a mesh request. The pings use their own sockets, so they test the network and not a protocol's
retries. The node that receives the request collects all reports over the mesh, each with a deadline (`driver.py`); a
missing report is itself a finding, with the time the node was last seen. `checks.py` turns reports into findings,
without I/O.

Only the reports of both ends reveal a one-way link, so one node's view is never enough.
"""
