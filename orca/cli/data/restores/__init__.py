"""`orca restore`, and the reading of files as they were at an earlier time."""
