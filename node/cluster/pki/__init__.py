"""Node identity, admission, certificates and cluster keys.

**Keys** (`local_key_store`, `data_keys`). A node generates two keys with its ID and stores them: P-256 for TLS and
X25519 for unwrapping data keys. A cluster has a CA (P-256, ten years) and a data key (AES-256-GCM). The state holds the
CA's private key, encrypted with the data key, and the data key, wrapped for each member. So members, but not workers,
can sign certificates and decrypt secrets, and the Raft log reveals nothing.

**Bootstrap** (`bootstrap`). The first `orca up` generates these keys and a gossip key in one local write, then commits
them to the state step by step, before the API opens. It resumes after a crash.

**Join** (`join_protocol`, `join_client`). `orca-join/1` on the mesh port. The member presents its CA first. Before
sending anything, the joiner checks the CA against its token and the member's certificate against the CA. The member
validates the token first, throttles invalid ones (`join_throttle`) and never proposes them. It signs a certificate,
commits the node with it, and only then responds. The joiner stores the response in one write. After a crash on either
side, the same command resumes: the same node and key do not consume the token twice. Gossip never admits a node.

**Verification** (`peer_verification`, `tls_credentials`). A certificate is valid if a CA in the state signed it, it is
within its validity period, and the state lists it. The mesh rechecks all connections whenever that list changes.
`peer_verification` describes the exceptions for nodes with stale state. `api_names` limits the hostnames in a
certificate, and `clone_detection` stops a second process that has a node's key.

**Rotation** (`certificate_and_key_rotation`, `renewal_policy`, `rotation_policy`). A node renews its certificate at two
thirds of its lifetime, signing it locally or asking a member (`peer_rpc`). The leader wraps the data key for new
members. `orca ca rotate` adds a cross-signed CA that starts signing after two seconds; the old CA is dropped once all
nodes have renewed. After a node removal, the others fetch a new gossip key over the mesh, out of its reach
(`gossip_key_distribution`).

**Removal** (`local_node_removal`). The state marks the data keys that a removed member could unwrap, and the leader
replaces them immediately (`node.cluster.secrets.key_rotation`). The removed node learns of its removal from its peers,
stores that, stops its replicas and rejects commands. Limitation: it has seen secret values and the CA key.
Certificates that it signs are unlisted and therefore rejected, but the values remain exposed; `orca nodes rm` warns
about this.
"""
