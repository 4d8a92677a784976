"""Hold every packet that leaves a project, until a standby has the writes before it.

The host of the replica that sends a packet decides, so the caller needs no help from Orca, and no address changes:

1. `plan` derives from the state and from Docker's containers whose each address is, and what its output waits for
   (`policy`). On a bridge with such a replica, a source that is not known yet waits too. So the rules for a container
   are in force before it has an address.
2. `rules` turns that into `expressions`, which `tables` writes to nftables, and `driver` keeps up to date.
3. The rules send a packet to one of the `queues`. The gate notes the number of the last packet, gets a confirmation,
   and then releases all up to that number (`node.ingress.gate.held_packets`).

Only these packets pass at once:

- Those to the project's own services and replicas, on any node, and the replies to them.
- Those of Orca's own TCP connections (`node.core.network.replica_connection`). Probes reach no client. The proxy, the
  gate and the relay hold their connections as streams, which is faster: TCP takes a packet's wait for distance, and
  slows down.
- Queries to port 53, IPv6's discovery of neighbours, and TCP acknowledgements without data.
- Those that the user has exempted.

Each way in which this can fail keeps the packets in:

- A queue belongs to one ownership. When that ends, its confirmations fail, and the gate drops its packets. TCP would
  send them again, so a replica that the takeover stops never gets a queue of the new owner (`plan.Planner`).
- The daemon and the gate both keep the sockets open. While either is down, packets wait in the kernel, and a full queue
  drops them.
- The table is *owned* by its socket, so a reload of the firewall cannot change or remove it. But it ends with that
  socket, when both processes are dead. A second table, the *backstop*, has no owner. It has the same rules, and drops
  what the first has not seen.
"""
