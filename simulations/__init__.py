"""Deterministic simulation of Orca's protocol code: one process, one virtual clock, one seed.

- `world` owns the clock, the random streams and the event queue. A run is a function of its seed: the same seed gives
  the same trace, regardless of PYTHONHASHSEED.
- `network`, `disk`, `clock` and `raft_host` are a node's faulty environment. Messages are lost, duplicated, reordered,
  partitioned and held back. Writes are torn, lost before sync, or rejected. A process can crash between any two
  effects, pause for longer than an election, or have a drifting clock.
- `fault_selection` picks which faults each run enables, and at what rate (swarm testing: Groce et al., ISSTA 2012).
  Many runs with different subsets find more bugs than runs with everything enabled. `raft_fault_injector` injects the
  faults.
- `register_node` replicates `registers` with the real Raft machine. `register_clients` runs retrying clients against it
  and records an `operation_history`, while `membership_changer` changes the Raft group.
- `gossip_cluster` simulates complete gossip members, and `nodes` complete nodes that run services.
- `checkers` verify properties, either at every step or on the final history.
- `scenarios` combine all of these: inject faults, heal, then require progress.
- `subjects` puts another Raft engine behind the same interface as a negative control, to show that checkers can fail.
- `mutations` injects bugs into the real code and reports which checker catches each, and after how many seeds.

A failure prints its seed and the replay command. Only `__main__` and `bench` use real clocks, files or the environment.
"""
