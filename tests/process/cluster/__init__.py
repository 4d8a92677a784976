"""Clusters of real daemons on loopback addresses."""
