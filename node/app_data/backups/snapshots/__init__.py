"""Copy volumes as they were at one instant, which is what their disk would hold after a crash.

Any database that survives a power cut recovers from such a copy, so this needs to know nothing about it.

**In a pool** (`pool_copy`), one btrfs snapshot has all the volumes of a project, and is read in place. The
containers are paused only while it is taken.

**Passes** (`driver`). Other volumes are copied to this node's disk while their services run. Further passes copy what
has changed. If a pass finds no change, the copy is of one instant already. Otherwise the containers are paused for a
last pass, and a look at the files afterwards shows that nothing else wrote to them. The backup is then read from the
copy, so a slow repository never prolongs the pause.

**Copies.** `file_copy` reads a directory itself and compares only the files that may have changed. Where the node
cannot do that, `archive_copy` reads the whole volume from its engine in each pass. Both use unnamed files, which
vanish with the daemon. Data for which there is no room is read from the volume, and must not change until then.

A snapshot that could not be made of one instant says so in its `problem`.
"""
