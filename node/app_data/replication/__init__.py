"""Take the owner's snapshots, send them to its standbys, and confirm writes with them.

A held write goes through these steps:

1. When a request begins, the ingress notes the group's epoch. Once the app has responded, it asks the owner of that
   epoch to confirm the write (`confirmation`).
2. The owner begins one of its `rounds` when `shipping` says so (`gathering`, `wear_limit`). The round describes a small
   change as one of the `patches`, and otherwise takes a snapshot. A process does that while a response waits
   (`increment_reader`, `increment_process`). Below, a patch counts as a snapshot.
3. The `sender` offers it to each standby (`lane`, `messages`). A standby's `receiver` accepts the offer and makes the
   snapshot durable, and only then responds. It appends a patch or a small stream to its `journal` (`increments`,
   `journal_file`). Otherwise it writes the snapshot (`send_stream`), syncs it and adds it to its record
   (`record_changes`). It applies its journal only for a takeover (`replay_stream`), or as a check (`patch_proofs`).
4. The response of one synchronous standby confirms the write, and the ingress releases the app's response. It fails
   that instead if nothing progresses (`patience`).

An old owner cannot confirm a write, even if it does not know that it was replaced. It needs a response to an offer
that has the write (`Shipping.is_confirmed`), and the standbys reject it since the election
(`record_changes.rejection_of`). Nor does a new owner confirm a write that went to the old one (`Member` in
`pool_members`, and `Confirmations.confirm`). None of this depends on a clock.

Most output follows no write, so a standby's response also grants a `lease` of one second. If the exact check finds that
the live data still equals the snapshot in that response, the lease takes the place of steps 2 to 4. An owner confirms
three kinds of request, and this is why each stays safe:

- One that wrote to this owner. The data is unchanged, so the standby has the write, and accepted it before any
  election. No clock is involved.
- One that wrote to a *new* owner, although its ingress still has the old epoch and asks the old owner, whose data is
  unchanged. Such a write has passed through a replica on a node that knows of the takeover. So the lease is used only
  if, after the app's response, the states of both the ingress and the owner have the request's epoch and all of the
  project's replicas on the owner (`lease.is_confined_to_owner`). The request then stayed on a node that knows no way to
  a new owner. Other requests get a standby's response, so again no clock is involved.
- One that only read. Its output is current unless another owner has begun to serve. The standby is a guarantor, and
  reports in no election until the lease has run out. The owner counts from before its offer, and the standby from its
  response or its own restart, for a tenth longer.

So the lease assumes that the owner's monotonic clock loses less than that tenth. If it stands still, as in a paused
virtual machine, a replaced owner can release outdated reads for the rest of the second. The same goes for a forced
takeover. A write that reaches a new owner by a way that neither state shows, such as through another project, has only
the protection of a read from this hold.

With `permits`, the daemon and the gate use the lease in the same way without a round. That package has their rules.

An owner without standbys runs a `sender` too, whose snapshots only serve its history.
"""
