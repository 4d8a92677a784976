"""Restores of a project, and the files that it had at an earlier time."""
