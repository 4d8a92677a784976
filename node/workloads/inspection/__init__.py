"""Look at the pages and databases of running replicas for an update, on the node that has them.

Nothing here passes the ingress, so it also works while clients wait, and in a rehearsal that has no routes.
"""
