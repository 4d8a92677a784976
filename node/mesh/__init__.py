"""Node-to-node transport: mutual TLS 1.3 on one port, one connection per pair, many streams per connection.

**Identity.** Both ends present a certificate, and `Credentials` maps it to a node id and checks that it is still valid.
Nothing that a peer claims about itself is trusted. The dialer verifies that it reached the intended node, and
`Mesh.recheck` closes connections whose certificates have become invalid. ALPN separates members (`orca-mesh/1`) from
joining nodes (`orca-join/1`), which have no certificate yet and go to the join handler with limits on bytes, time and
concurrency. So do the probes of `node.cluster.pki.clone_detection`.

**Releases.** A connection carries nothing until the peer is known to run a supported release (`release_check`).

**Streams.** A node opens a stream for a `Purpose`, and the peer's handler for that purpose serves it: Raft messages,
the committed log for non-voters, blobs, images, node facts that gossip cannot carry
(`node.cluster.membership.serf_backend`), forwarded API calls and proxy tunnels. `session` multiplexes streams as a
state machine without I/O, `connection` runs it on trio, and `tls_socket` is the transport below it.

**Requests.** `rpc` has the protocols with one request and one response, and asks all nodes at once or one after the
other. `chunk_stream` puts a deadline on each step of a long transfer. Other protocols use `Mesh.connect` directly.

**One connection per pair.** It is dialed on demand (`peer`). If both sides dial simultaneously, the connection dialed
by the smaller node id wins once it has proved alive; the other accepts no new streams and closes after its last one. A
restarted peer is recognized by its `boot` id, and its old connection is closed immediately.

**Raft messages** are queued in one `RaftLink` per peer, batched per event loop iteration and sent with the highest
priority. If the queue overflows, the oldest are dropped. All other streams apply backpressure instead.

**Unauthenticated peers.** Handshakes run one step per loop iteration, so a flood cannot stall the node. Pending
handshakes are bounded; at the limit, the oldest one from the address with the most is evicted (`connection_limits`). A
client that holds handshakes open therefore starves only itself.
"""
