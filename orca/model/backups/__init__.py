"""Backups: their settings, their metadata and the API bodies about them."""
