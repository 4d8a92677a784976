"""List and read the files in a project's snapshots and backups, without touching its services.

`location` finds the volume that has a path. `snapshots` and `backups` read it from the pool and from the repository.
Both yield it as `members`, which turns them into a listing, a tar archive or a file's content.
"""
