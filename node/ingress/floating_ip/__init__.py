"""Floating IPs: addresses that at most one node has at a time.

The best-ranked nodes compete for a Raft lease (`consensus.state.handlers.leases`). The holder gives the address a
lifetime that ends before the lease does, so the kernel removes it even if the daemon is killed or frozen. Before it
first adds the address, it asks the network whether any other machine has it.

Without a quorum, the holder keeps the address as long as *every* other node promises not to take it for one lease. A
host that refuses the connection counts as a promise, because a daemon takes nothing for one lease after it starts. A
silent host may be part of a majority elsewhere, so the address then expires. A holder gives way to a better-ranked node
only right after a renewal, which proves that there is a quorum to grant that node the lease.

During a reload, a second and longer lease keeps the address, and with it the open connections.
"""
