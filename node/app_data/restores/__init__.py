"""Find and write the data of a project's restore. `consensus.state.handlers.restores` has the phases and their rules.

A *source* is the data that one volume returns to. `sources` finds the latest from before the requested time, among the
pool's snapshots or in the backup repository (`repository_sources`). `node.services.restores` makes a plan of the
sources and of the code that belongs to them.

The work is done where the data is. The pool's owner restores snapshots, and the node that runs the repository restores
everything else (`repository_driver`). Both first keep the present data, so that the restore can be undone.
"""
