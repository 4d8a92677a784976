"""`orca demo` and its scenarios."""
