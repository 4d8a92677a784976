"""Decide whether each project that fails over is protected.

`views` joins two lists of gaps. Those that show at present come from the scheduler's `failover.protection`. For the
others, `loss_gaps` runs the scheduler itself without each node. That is slow with many projects, so `driver` does it in
a thread, and only for the projects whose `inputs` have changed.
"""
