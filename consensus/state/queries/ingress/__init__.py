"""Queries about the domains and ports on which projects receive traffic."""
