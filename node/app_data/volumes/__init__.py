"""Protect application data on this node. `orca.model.volumes.storage` defines what counts as a volume.

The replicated state records where each volume is; the scheduler places replicas there and stops a writer before its
replacement starts. This package connects those records to the disks:

- Before a deploy, `bind_path_inspection` checks the bind paths on every node, and `bind_planner` chooses nodes and
  warns. `external_volume_planner` does the same for volumes with a Docker name, and `compose_adoption` for those of
  Compose. `project_directories` finds the host paths of relative binds, and `seeding` fills the new ones.
- `sent_files` keeps the tracked files in those directories at the release that runs.
- Before each start, `mounts` checks that known volumes still have their fingerprint (`start_check`, by the rules of
  `node.runtime.volume_identity`), creates new bind directories and unpacks config bundles. It needs no quorum.
- `volume_monitor` records this node's volumes, reclaims lost ones that reappear, and raises the alert.
- `volume_operations` serves `orca volume`, with sizes from `volume_inventory`. `transfer` moves volumes and keeps
  standbys.

A lost volume is never replaced implicitly: only a restore, a promoted standby, the same data reappearing, or
`--accept-empty` ends a loss.
"""
