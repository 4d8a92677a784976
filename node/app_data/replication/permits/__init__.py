"""Confirm unchanged data where the output waits, without a ticket or a round.

Under a standby's lease, a round that finds no change confirms its tickets alone. `replication` says why that is safe.
A `permit` lets the daemon, or another process on the owner, make the same decision by itself. It names the live data,
the transaction up to which a synchronous standby has that data, and the end of the lease. Its holder releases output
if, after the app has sent it:

1. The exact check finds no change since that transaction (`exact_check`). That includes unsynced and mapped writes.
   A restore gives the live data another ID, and a nested subvolume cannot be created without a change.
2. The lease has not run out (`usage`). All processes of a host read the same monotonic clock.
3. The permit has not been revoked (`grants`).

Otherwise it asks for a confirmation as usual, so an error or a slow disk costs time and never releases anything.

The third condition stands for all that only the daemon knows. It grants a permit only while this node sends under the
hold's epoch and the present mount, the group is serving, and the project is confined to its owner. The member must also
have adopted the state's version of the group, so that each later version begins with a change of the state. The daemon
revokes all permits at *any* change of the state, before it announces that. It revokes a project's permits before the
member stops sending, and when the member has lost its lease. So a permit that is still valid after the app's response
shows that the daemon would have allowed the lease at that moment.

Another process gets a *token* (`tokens`) with its permit: one end of a socket pair, of which the daemon keeps the
other. The daemon revokes by shutting its end down, which the holder can see as soon as that call returns. The holder
need not be running, or have read its messages. If the daemon dies or replaces its program, the kernel closes that end,
so no permit outlasts its daemon. A token is not in the pool, and the check keeps nothing open, so neither prevents an
unmount.

A permit that is in use has its lease renewed in the background. Standbys know nothing of permits.
"""
