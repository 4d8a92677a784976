"""Protect application data on this node. `orca.model.storage` defines what counts as a volume.

The replicated state records where each volume is; the scheduler places replicas there and stops a writer before its
replacement starts. This package connects those records to the disks:

- Before a deploy, `survey` asks every node about the bind paths, and `planning` chooses nodes and words the warnings.
- Before each start, `mounts` checks that known volumes are still there, creates new bind directories and unpacks
  config bundles. It needs no quorum.
- `monitor` records the volumes that this node has, reclaims lost ones that reappear, and raises the alert.

A lost volume is never replaced implicitly: only a restore, the same data reappearing, or `--accept-empty` ends a loss.
"""
