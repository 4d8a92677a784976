"""Volumes on complete nodes: the simulated counterpart of `node.app_data.volumes.transfer`.

- `disk` holds a host's volumes, staged copies and set-aside data. Their contents are lists of writes.
- `databases` makes the containers write. `host` adds them and the disk to a host, and the real ownership fence to its
  daemon. `identity` records and checks their fingerprints with the real rules.
- `driver` runs the jobs that the real `wanted_jobs` asks for: `move_jobs`, `file_standby_jobs` and `cleanup`. They copy
  through `receiver` and `sender`. Each of these modules takes the same steps, in the same order, as the real module of
  that name; change them together.
- `context` runs jobs as generators, and can crash the node at every step.
- `operator` moves, cancels, drains, sets standbys, promotes, redeploys and resolves losses. `nemesis` adds long
  outages of owners, and volumes that are deleted and recreated empty.

Not simulated: single files, rsync and its verification, backups, volumes shared by services, and node removal.
"""
