"""Real programs across three hosts on the cluster network. The files share one cluster."""
