"""Gossip-based membership and failure detection: each node's view of the others. No I/O, except in its drivers.

Implements SWIM (Das, Gupta, Motivala 2002) with Lifeguard (Dadgar, Phillips, Currey 2017), wire-compatible with
memberlist and Serf so that a real Serf agent can be a member. The view is eventually consistent: newer information
(`incarnation`) overrides older. Anything that needs agreement belongs in `consensus`.

- `swim_and_serf_messages` defines the messages, and `codec` their wire format.
- `swim` probes, suspects and refutes; `serf` orders joins, leaves, events and queries with Lamport clocks; `facts`
  replicates each node's own key-value state. `machine` combines the three as `step(event, now) -> effects`, no I/O.
- `driver` performs the effects over UDP and TCP.
- `rpc` serves the Serf RPC protocol for the `serf` CLI, and is also a client for when a real agent is the backend.
"""
