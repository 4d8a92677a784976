"""Orca's version. This module imports nothing, not even `typing`.

**Nodes of this release and the previous one interoperate** (`orca.release.OLDEST_SUPPORTED`), so that a cluster can be
upgraded one node at a time. The rules:

1. *Messages* (mesh, join, trust, desired state, Raft, forwarded identities, gossiped state, API responses): readers
   ignore unknown fields, new fields have defaults, and no field changes its meaning. API requests are strict: a node
   rejects fields that it does not know, because it could not honor them.
2. *Mesh*: HELLO carries a version range, and both sides use the newest common version. Without one, they disconnect and
   report both ranges. Frames of kind 128 or above may be ignored (`node.mesh.session`).
3. *Joining*: the first side to see another protocol version rejects it and names it.
4. *Gossip*: unknown tags are ignored. State frames of another schema are dropped and counted; their messages are arrays
   that only grow at the end. An unreadable entry is counted and ignored.
5. *The replicated log and state* are strict: on an unknown command, field or snapshot, a node stops with its data
   intact rather than diverge. So nothing new is proposed until the active schema (`consensus.state.schema`) shows that
   every node supports it.

`tests/recorded` holds the previous release's messages and checks the current code against them.
"""

VERSION = "0.8.0"
