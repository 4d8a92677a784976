"""Decide which responses wait for a standby, and get their confirmations."""
