"""What the hosts' firewalls mean for the published ports that the ingress serves. `port_restrictions` drives this.

`host_rules` reads the kernel's rules, whichever program wrote them, and `nftables` translates the native ones.
`known_restrictions` remembers every node's `DOCKER-USER` chain. From these, `closed_ports` decides which ports a node
must keep closed, and which its firewall closes. `detection` names the program in which a port must be opened.

`mirror_rules` applies the firewall to the ports that Docker publishes. `firewall_mirror` drives that.

A test connection cannot replace the rules, because firewalls treat other nodes and the operator unlike clients.
"""
