"""Keep the files that a container writes outside its volumes, wherever Compose would have kept the container.

**The rule: a container's own files reach its successor, or are set aside.**
`consensus.state.queries.services.succession` says which replica succeeds which.

1. Before a container is removed, its writable layer becomes a *parcel* in the node's data directory (`parcels`).
2. Before a container first starts, its node asks for the newest parcel, and makes that its layer (`inheritance`).
   After a restore, `stale_logs` first takes the logs of SQLite out of use.
3. A predecessor that still runs is copied as it is, if it has only the files of its start. Otherwise it *yields*: the
   scheduler stops it, and the successor waits for its parcel (`offers`).
4. A parcel with data that no successor has taken is set aside, and never deleted (`policy`).

A takeover cannot wait for a failed node, so `search` reports the directories that it would lose. `survey` says which
files count as data. That decides what is reported and who stops first, but a parcel has all files.
"""
