"""DNS for containers: the names of services and replicas, and forwarding of all other queries.

A container's resolver is the node's address, and its search list has one domain per network. So `db` is looked up as
`db.default.shop.orca.internal`. The container that asks is identified by its address; its links, networks and own DNS
servers decide what a name outside that zone means.

`server` responds from a `snapshot` alone, which the daemon (`lifecycle`) derives from the live state
and also saves in the data directory. A shell process shares the daemon's `sockets` and waits for its heartbeats to
end. It then starts the fallback server (`standby`), which runs the same server on the saved snapshot until the daemon
resumes or the next one asks for the sockets. They never close, so a query that arrives in between is delayed, not lost.

A container that is being called by a service gets the addresses of the calling replicas for its name, so that it can
admit them by name: see `resolver`, `node.network.recent_calls` and `answer_redirects`.

The sockets are not on port 53, which the ingress or another program may need on all addresses; see `port_redirect`.
"""
