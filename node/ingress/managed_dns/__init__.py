"""Keep the A and AAAA records of routed domains on the nodes whose ingress works.

The leader reads a whole zone, plans the difference (`zone_plan`) to the selected addresses (`node_selection`), applies
it (`execute_plan`) and commits the result. Ownership is marked in the zone itself, so a new leader or a restored
cluster needs no memory of an interrupted update.

A quorum confirms the leadership before each change, and the change carries a deadline after which it is not sent. A
request that is delayed beyond that fails its precondition with RFC 2136 and Route 53; elsewhere the next leader's
second look repairs it.

The provider libraries block, and may log credentials. They run in a child process whose log is discarded.
"""
