"""The gate: a process beside the daemon that carries the connections to held ports.

A client of a port that Docker publishes does not depend on the daemon, so a client of a held port must not either. The
gate has its own descriptors and memory, and keeps its listeners and its last table while no daemon runs.

A connection goes through these steps:

1. The gate of the node that the client chose accepts it (`server`). On ports 80 and 443 the proxy does, and passes the
   socket on once it knows that no route claims it.
2. That gate picks a replica (`dialing`). It reaches one on another node through that node's gate (`links`), or through
   the daemons if there is no tunnel.
3. The last gate on the way holds the output (`holding`). It counts the bytes that wait in the replica's socket, asks
   its daemon for a confirmation, and then lets the kernel move exactly that many (`flow`, `connection`). While nothing
   is written, the daemon's permit lets it check that itself (`replication.permits`). A permit ends with its daemon, so
   without one, no held output is released.

All other output of a project waits in the kernel, from where the gate releases it in the same way (`held_packets`).

The daemon derives the table from the cluster's state (`table_builder`), opens the listeners (`driver`), and gives them
to one gate at a time (`processes`). It starts another gate after an upgrade, or when the present one is short of
descriptors. The former one finishes its connections, which can take months, so `messages` is a released format.
"""
