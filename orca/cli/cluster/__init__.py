"""The commands that set up and administer nodes, and choose the cluster to talk to."""
