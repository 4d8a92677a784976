"""`orca cp`: copy files between this host and a replica, with the semantics of `docker cp`.

`paths` decides where the source ends up, `transfer` moves a tar archive in either direction, and `extraction` unpacks
one that came from a replica. Archives are buffered in a temporary file, so an unreadable source or an interrupted
download changes nothing.
"""
