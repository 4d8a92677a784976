"""Keep the tracked files in a project's directories at the release that runs. What an app wrote is never overwritten.

Each revision names the tracked files of its mounts (`orca.model.sources.sent_files`), so they are desired state, and
rollbacks, restores and takeovers need no code of their own. An update compares three versions of a file: the one that
Orca sent last, the one that is wanted, and the one that is there. It changes only a file that is still as it was sent,
and that the app does not use as its data (`app_files`).

What was sent last is in the directory's *marker*, an extended attribute. Unlike a record in the cluster's state, it
goes back and forth with the data through snapshots, takeovers and moves, and unlike a file, the app does not come
across it. A directory without one, such as one from a backup, may have the files of any revision that is kept.

- `layers` finds in the state which files are wanted where, and `changes` decides what to do with each file.
- `written_files` lets a single writable file count as data only once an app writes to it.
- `directory` reads and changes the files, and `marker` the marker.
- `updater` runs an update before a replica starts, and when replicas that still run are wanted again after a failed
  deploy. It also tells `deploy_review` what an update would do, so that a deploy with a conflict changes nothing.
  If a conflict appears later, it has the cluster take the deploy back.
"""
