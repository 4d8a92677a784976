"""A gossip cluster in one process, running the real `gossip.machine.Gossip` and its wire encoding.

- `member` is one node across restarts. It follows the real driver's rules: a step's effects run in order before the
  next step, unread datagrams are lost, and a late timer is reported to the machine. A member can crash, restart with
  its saved peers, leave, pause (input queues up to the size of a real socket buffer), or be starved of CPU.
- `streams` models TCP: connections cost round trips, retransmit lost segments, are refused if nothing listens, and time
  out if nothing responds.
- `group` puts the members on one network.
- `fault_settings` defines the faults, and `nemesis` injects them.
- `stall_experiment` measures false positives, detection time and traffic in a large group.
- `lifeguard_experiment`, `profile_comparison` and `large_cluster_experiment` print tables (see
  `orca/docs/benchmarks.md` for results). `sampled_spread_model` is a sampled model that scales to 10,000 members.
"""
