"""Queries about services: their releases, what they serve, and what ties them to a host."""
