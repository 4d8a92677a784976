"""Take the owner's snapshots, send them to its standbys, and confirm writes with them.

A held write goes through these steps:

1. When a request begins, the ingress notes the group's epoch. Once the app has responded, it asks the owner of that
   epoch to confirm the write (`confirmation`).
2. The owner's `sender` takes a snapshot, when `shipping` says so, and offers it to each standby (`messages`).
3. A standby's `receiver` accepts the offer and makes the snapshot durable, and only then responds. It appends a small
   stream to its `journal` (`journal_file`). Otherwise it writes the snapshot (`send_stream`), syncs it and adds it to
   its record (`record_changes`).
4. The response of one synchronous standby confirms the write, and the ingress releases the app's response. It fails
   that instead if nothing progresses (`patience`).

An old owner cannot confirm a write, even if it does not know that it was replaced. It needs a response to a new offer
for every write (`Shipping.is_confirmed`), and the standbys reject it since the election
(`record_changes.rejection_of`). Nor does a new owner confirm a write that went to the old one (`Member` in
`pool_members`, and `Confirmations.confirm`). None of this depends on a clock.

An owner without standbys runs a `sender` too, whose snapshots only serve its history.
"""
