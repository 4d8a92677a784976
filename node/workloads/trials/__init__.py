"""Verify a backup by running its services, without a network, on restored copies of their data."""
