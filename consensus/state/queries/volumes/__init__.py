"""Queries about volumes: where they are, and which replicas share them."""
