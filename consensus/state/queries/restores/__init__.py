"""Queries about what a restore brings back, and what it leaves behind."""
