"""Services that call each other: in a container `db` leads to a ready copy of `db`, on whatever node it runs.

Theory of operation. An engine knows the containers of its own computer only. So a container that Orca makes asks this
node first: its resolver has the node's address of `naming.Range`, and its search list one domain for each of its
networks, such as `default.shop.orca.internal`. `db` is thus asked for as `db.default.shop.orca.internal`, which nobody
but this node answers. The response is the service's *virtual address* (`naming.AddressBook`), which never changes, so a
client may cache it forever. No port has to be declared. Traffic to that address takes one of two paths:

* If this node has ready replicas, the kernel translates the address to one of them (`rules`, kept current by
  `forwarding`). That works for any protocol and does not depend on the daemon. While the first replica is starting
  here, TCP handshakes are delayed so that they take this path too.
* Otherwise the kernel hands TCP connections to `relay`, which waits for a ready replica (`choosing`) and reaches it
  through the mesh. The relay also takes connections that must be counted (scale-to-zero) or weighted (canary).

Everything else a container asks for is passed on to the resolvers that the computer has at that moment (`upstream`).
While no node runs, the engine asks those itself, and knows the names of its own containers: their aliases.

Who calls is known by the address of its container. A copy is reached only by copies that share a network with it,
which are those of its own project.

`kernel` adds the node's own address to the loopback interface and writes the chains. That takes root, `ip` and
`iptables`. Without them Docker resolves names, to containers on the same host only, and `orca doctor` says so. The
rules stay when the daemon stops, unless the node has no containers. `redirects` serves clients that still hold a
container's address from before an upgrade.

Of several nodes on one computer each has a range of its own, by their `port_offset`.
"""
