"""Queries about the projects whose volumes fail over."""
