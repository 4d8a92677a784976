"""Volumes: which of them a spec has, how it uses them, and the API bodies about them."""
