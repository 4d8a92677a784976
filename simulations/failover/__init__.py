"""A project whose volume fails over: the real state machine, scheduler and policies of the owner and standbys.

`member`, `sender`, `receiver` and `ownership` call `MemberRecord`, `Shipping`, `Journal` and `StartGuard` in the order
in which the drivers of the same names do. btrfs (`pool`), the containers (`containers`) and the network (`machine`) are
models. A host reads the log in order, but late, and from an earlier point after a restart. The leader gets each host's
reports in order, but late, and misses some.

The project has a database with one volume, and a stateless frontend that keeps its connection to it. `clients` write to
both through the ingress of any host, `nemesis` causes the faults, and `ledger` checks the promises about data.

A host also runs the project's previews, and its ingress follows the gate of an update. The drivers of updates and
restores need trio, so the unit tests add those.
"""
