"""The cluster network: inside a container, `db` reaches a ready replica of `db` on any node.

The daemon programs the network and the kernel carries it, so traffic does not depend on the daemon.

* Each node claims subnets through Raft (`subnet_allocator`) and gives parts of them to its Docker networks. `tunnel`
  routes them between hosts. Every running container has one cluster address (`replica_addresses`), which its status
  tells the other nodes.
* Other nodes may act on an old status, so an address stays with one service (`address_leases`, `address_keeper`) until
  all of them have confirmed that they no longer use it (`stale_routes`). Where Docker chooses the addresses, only this
  host uses them, and it stops doing so before it starts the next container. Containers that others start are kept out
  by `iptables.port_bindings`.
* `dns` resolves a service's name to its virtual address (`service_addresses`), which never changes, so a client may
  cache it forever. No port has to be declared.
* `service_directory` turns the desired and observed state into a `forwarding_table`, and `iptables_sync` writes that to
  `iptables`. The rules translate a virtual address to a ready replica (`backend_selection`), and let a container reach
  only the replicas that share a network with it.
* `engine_firewall` keeps a copy of Docker's own rules, and puts them back after a reload of the host's firewall.
* TCP connections that the kernel cannot forward are redirected to `tcp_relay`, which waits for a ready replica and
  reaches it over the mesh. It also takes those that must be counted for scale-to-zero.
* For a published port that the ingress serves, `client_addresses` connects to the replica from the client's address.
* What leaves one of the `held_projects` waits for a standby (`packet_hold`). The relay holds the replies that it
  carries (`held_stream`).
* WebAssembly guests get the same names and the relay through `guest_access`, without root or Docker.

`discovery_startup` starts DNS, the rules and the relay when a container first needs them. That takes root, `ip` and
`iptables`. The rules stay when the daemon stops, unless the node has no containers. `cached_address_redirects` serves
clients that cached a container's address before an upgrade.

Several nodes on one host get separate ranges of virtual addresses, based on their `port_offset`.
"""
