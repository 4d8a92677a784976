"""Keep the output of this node's replicas, and search it: `orca logs --since`, `--until`, `--grep` and `--previous`.

The runtime's own log is the write buffer. `recorder` copies what is new in it every few seconds, before a search, and
when an instance is removed. It reads the runtime's files (`file_tail`), or its API if they are out of reach
(`api_tail`). A workload therefore never waits for the archive.

A silent log is not polled. Once it is copied to its end, the recorder waits for the kernel to report a write to its
files (`directory_watch`), or for a line on a stream that follows it through the API. Either is only a signal to look
again: what is copied depends on the cursor alone, so a needless signal cannot repeat a line. A log that cannot be
watched is polled like one that has output.

The runtime keeps a long line in pieces. A batch ends where a line does, and is stored with its pieces joined.

`store` appends the lines to the replica's segment file as `blocks`. Each block ends with a cursor into the runtime's
log, under the same checksum as its lines. After a crash, copying resumes at the last intact block, so no line is lost
or repeated, although appends are not synced. Whatever cannot be copied is stored as a gap, which searches report.

`retention` decides what is deleted, and `flood_limit` what is dropped. While the disk is nearly full, new blocks stay
in memory.

Nothing is replicated. `cluster_search` asks every node, because the cluster state soon forgets where a replica ran, and
each node runs `search` in short slices on one worker thread.

The node forgets a replica's secrets when it removes the replica, so a block also has the redacted form of its lines.
A search masks its results again, for the secrets that were set after a line was stored.
"""
