"""Client and server for Serf's RPC protocol.

Besides its gossip port, a Serf agent has an RPC port for local programs such as the `serf` CLI. It carries msgpack over
TCP: a handshake, authentication, then requests, replies and streams of records. This package has:

- a client (`driver.connect`) for all twenty commands, with streams as bounded trio channels;
- a server (`server.RpcServer`), enabled by setting a key, so that the real `serf` CLI works against an Orca node. It
  serves an `RpcBackend` (`backend_interface`);
- both implementations of `gossip.membership_interface`: embedded gossip (`embedded.GossipMembership`, also the server's
  backend) and an external Serf agent (`delegate.SerfMembership`).

Only the modules named `driver` do I/O. Network input is parsed by `protocol` (values, headers, limits), `requests` and
`reply_codec` (bodies), `client_session` and `server.session`. Invalid input raises `CodecError`, or `PeerProtocolError`
in the client, and closes that connection, because the start of the next value is then unknown.

        client                                    server
    ClientSession.begin -> header, body     ->  Session.receive -> Send | Perform | Close
    ClientSession.receive -> Reply, Record  <-  header (error), body or record

Whether a body follows a header depends only on the command. A command's own error still has a body, while an error
raised before dispatch (no handshake, no key) has none. Serf's client hangs if a server does otherwise.

A slow stream reader blocks nothing: the client ends a stream that is a thousand records behind, and the server closes a
connection with a megabyte queued. Serf instead drops records silently, which hides the loss.
"""
