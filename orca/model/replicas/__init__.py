"""Replicas: their desired and observed state, and their files."""
