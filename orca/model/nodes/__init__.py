"""Nodes: the facts that they publish, and the API bodies for membership and placement."""
