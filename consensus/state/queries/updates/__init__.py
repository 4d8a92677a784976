"""Queries about updates, and about the tags that start them."""
