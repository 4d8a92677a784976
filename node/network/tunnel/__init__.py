"""The tunnels that route each node's subnets to it.

A node has one interface for all its peers, either WireGuard (`wireguard`) or VXLAN (`vxlan`). It creates the interface
first and then publishes its endpoint through Raft. Every node derives its peers from the cluster state
(`peer_planning`), and `controller` makes the kernel match. Each step reads the kernel and changes only what differs, so
the same code sets up, adopts and repairs. Nothing is removed when the daemon stops.

A configured tunnel need not work: a firewall may block its port. A peer counts as reachable only while its kernel
responds to ICMP echo requests through the tunnel (`probe_schedule`, `icmp_echo`). Traffic to other peers takes the TLS
relay.
"""
