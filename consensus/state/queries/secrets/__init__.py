"""Queries about secrets and their versions."""
