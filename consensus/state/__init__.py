"""The replicated state machine: commands, the state that they build, and its snapshots.

`apply(state, index, command)` is total and deterministic. Anything that could differ between nodes (times, IDs, hashes)
is stamped into the command by its proposer. A rejection is an ordinary `Outcome` and leaves the state unchanged. A
repeated `request_id` returns the first outcome, as long as that is among the last `REQUESTS_KEPT`. Stored messages are
worded by each node's own release, so no transition may depend on their text.

A subject, such as `failover` or `backups`, has that name in each of four layers: `records` defines its data, `commands`
its changes, `queries` what can be asked about it, and `handlers` what its commands do. `commands` also has the
checklist for adding one. `cluster` joins the records into the state, `schema` covers compatibility between releases,
and `snapshot` the encoding.

Contents of the state:
- Secrets are encrypted, their data keys are wrapped per node, and tokens are stored as SHA-256 hashes. The log and
  snapshots therefore reveal only names and other metadata.
- The node table is the trust list: a certificate that it does not list is invalid, regardless of its signer. A removed
  node stays in `revoked` permanently; one that left may rejoin.
- Leases have their own clock and increasing fencing tokens (`handlers.leases`).
- The audit log keeps at least the last `AUDIT_KEPT` requested changes, including rejected ones.
- `revision` advances with every change that users or nodes act on, and `plan_revision` only with the scheduler's
  inputs, so creating a token does not invalidate a plan.

Every collection has a limit. Records are frozen, so `ClusterState.freeze` gives another thread a consistent view
without forking or deep copying.
"""
