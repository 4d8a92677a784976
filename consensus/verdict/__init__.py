"""Decide whether each project that fails over is protected.

`views` joins two lists of gaps. Those that show at present come from the scheduler's `failover.protection`. For the
others, `loss` runs the scheduler itself without each host, and `loss_gaps` explains the result. `dependency_gaps` does
the same for the services of other projects that are among a project's `dependencies`. That is slow with many projects,
so `driver` does it in a thread, and only for the projects whose `inputs` have changed.

`orca doctor --if-lost` reads the same `loss` and `dependencies`, so it cannot promise what a verdict denies.
"""
