"""Secrets: how specs refer to them, how to recognize one, and the API bodies about them."""
