"""Tunnel policies."""
