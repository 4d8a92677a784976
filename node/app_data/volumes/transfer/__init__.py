"""Move volumes between nodes, and keep standby copies of them.

The replicated state says who owns a volume and what each node has to do (`consensus.state.handlers.volume_moves`).
`job_policy` derives a node's jobs from it, and `driver` runs them. A job starts only from up-to-date state.

**Copying.** The target pulls with rsync over a mesh stream (`receiver`, `sender`, `rsync`) into a staging directory
(`node.runtime.volume_directory`). Passes repeat while the replicas run. The last one needs the files to hold still, and
is followed by a comparison, of all contents in a move. rsync skips files with the same size and modification time,
which is not enough for a database, so `changed_files` finds those that it must compare anyway. The source serves only
volumes that still have their recorded fingerprint.

**Move** (`move_jobs`). After the pre-copy the scheduler stops the replicas, and the source confirms that. The target
copies the rest, renames it into place, and only then proposes itself as the owner. Either side can instead fail the
move; the log decides. The source keeps its data until a replica is healthy on the target.

**Standby** (`file_standby_jobs`). The last pass runs while the writers are paused (`writer_pause`). Refreshes alternate
between two copies, so an interrupted one leaves the other intact; `file_standby_copies` checks that they are still
there. A promotion is a move without the source.

**Fencing** (`ownership_fence`). A node that has just started may be replaying a state in which it still owns a volume.
It starts no replica on such a volume before it has caught up, and then removes the replica and sets the data aside
(`cleanup`). A node that is cut off but keeps running cannot know about a promotion.
"""
