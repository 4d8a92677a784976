"""Rehearsed updates of the reference apps."""
