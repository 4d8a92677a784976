"""Updates and restores in the simulated cluster of `simulations.failover`, with a power cut in each phase.

That cluster has the real state machine, scheduler and replication rules. The code that performs updates and restores
needs trio, which `simulations` must not import. So it is added here, on a trio clock that follows the simulated one:

- `daemon` and `pool_member` run the real drivers on each simulated host, and model their I/O.
- `app` is the project's code: a release 2 that migrates the data of release 1.
- `stories` has the operator's commands, the power cut, and the checks.
"""
