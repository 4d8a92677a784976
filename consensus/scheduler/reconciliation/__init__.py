"""Decide which allocations a service needs now, and how far its rollout has come."""
