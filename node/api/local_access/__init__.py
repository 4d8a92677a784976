"""Decide whether a local client of the API needs a token.

TCP has no peer credentials, so the node looks up the client's socket in the kernel (`client_socket.py`), which gives
its user, and then the process that holds it (`processes.py`). The user alone is not enough: a host-network container
may run as root, and so do the node's own proxy, probes and Wasm guests, which connect on behalf of others. `policy.py`
decides without I/O; `driver.py` runs the lookups in a thread.

A proxy that an admin runs must not pass the admin's rights on to its visitors, over loopback or the unix socket. Most
proxies show in their requests (`forwarded_requests.py`). One that adds nothing still shows in the kernel, because it
serves clients of its own (`process_sockets.py`). A tunnel that dials out looks like any script that talks to another
host, so it is admitted and reported to `orca doctor`.

Whatever cannot be identified needs a token, including a client that has already closed its socket.
"""
