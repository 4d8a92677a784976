"""Decide where an allocation can run, and rank those nodes."""
