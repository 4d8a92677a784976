"""Keep the end of a replica's log after the replica is gone: `orca logs --previous`.

A runtime deletes a log together with its instance. Just before that, `keeper` reads the last lines and `store` writes
them to one file in the data directory. `retention` bounds what is kept. Nothing is replicated: a request is sent to
every node, because the cluster state soon forgets where a replaced replica ran.

The node forgets a replica's secrets when it removes the replica, so each line is redacted when it is stored.
"""
