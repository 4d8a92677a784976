"""Queries about previews, and the confinement of their specs."""
