"""Decide whether a client's request may pass: addresses, passwords, and rate and connection limits."""
