"""Move the files that a container writes outside its volumes, if a replica cannot keep the container itself.

**The rule: the whole writable layer reaches the successor, or all of it is set aside.** No file's name decides that.
`consensus.state.queries.services.succession` says which replica succeeds which.

1. Before a stopped container is removed, its layer is saved in the node's data directory (`keeper`, `saved_layers`).
2. Before a container first starts, its node fetches the newest saved layer (`inheritance`, `transfer`). A running
   container is never copied, so a replica that starts while its predecessor runs begins from the image.
3. A layer that no successor has taken is set aside (`policy`).

A deploy passes no layer on, except for the data of a server that it gives a volume (`server_data`).

A takeover cannot wait for a failed node, so `search` reports the files that it would lose.
"""
